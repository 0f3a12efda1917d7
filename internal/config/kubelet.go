package config

import (
	"strings"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
)

// PodIPVariable is the environment variable in which the Helm chart passes the pod's address.
const PodIPVariable = "NOMAD_KUBELET_POD_IP"

func (k *Kubelet) complete() {
	SetDefault(&k.Port, DefaultKubeletPort)
	SetDefault(&k.AddressType, corev1.NodeInternalIP)
	SetDefault(&k.SignerName, certificatesv1.KubeletServingSignerName)
}

func (k *Kubelet) validate(bad func(string, ...any)) {
	if k.AddressType != corev1.NodeInternalIP && k.AddressType != corev1.NodeHostName {
		bad("kubelet.addressType: %q must be InternalIP or Hostname", k.AddressType)
	}
	domain, path, _ := strings.Cut(k.SignerName, "/")
	if !strings.Contains(domain, ".") || path == "" {
		bad("kubelet.signerName: %q must have the form DOMAIN/NAME, such as %s", k.SignerName,
			certificatesv1.KubeletServingSignerName)
	} else if domain == "kubernetes.io" && k.SignerName != certificatesv1.KubeletServingSignerName {
		bad("kubelet.signerName: %s does not issue serving certificates: use %s", k.SignerName,
			certificatesv1.KubeletServingSignerName)
	}
}
