package platform

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// Values are the values of the Helm chart that depend on the platform. Their zero values are the chart's defaults.
type Values struct {
	// Chart has the values outside of config.
	Chart ChartValues
	// Kubelet is config.kubelet.
	Kubelet config.Kubelet
	// Labels is config.nodeLabels.
	Labels map[string]string
	// Reasons explain the values to the user.
	Reasons []string
}

// ChartValues are keys of deploy/kubernetes/values.yaml.
type ChartValues struct {
	ApproveCertificates       bool     `json:"approveCertificates,omitempty"`
	ClusterDNS                []string `json:"clusterDNS,omitempty"`
	HostNetwork               bool     `json:"hostNetwork,omitempty"`
	Replicas                  int      `json:"replicas,omitempty"`
	SecurityContextConstraint string   `json:"securityContextConstraint,omitempty"`
	// PodSecurityContext has null for each default that Helm must remove.
	PodSecurityContext map[string]*int64 `json:"podSecurityContext,omitempty"`
}

// Values returns the values for this cluster.
func (c *Cluster) Values() Values {
	v, kind := Values{Labels: map[string]string{}}, c.Kind()
	because := func(reason string) { v.Reasons = append(v.Reasons, reason) }
	if c.DNS != "" {
		v.Chart.ClusterDNS = []string{c.DNS}
	}
	if c.verifiesKubelets() {
		v.Kubelet.ServerTLSBootstrap, v.Chart.ApproveCertificates = true, true
		because("The virtual nodes get certificates from the cluster, because it may verify kubelets.")
	}
	switch kind {
	case EKS:
		v.Kubelet.SignerName = "beta.eks.amazonaws.com/app-serving"
		v.Labels["eks.amazonaws.com/compute-type"] = "hybrid"
		because("EKS signs them only with its own signer. The label compute-type keeps aws-node off the virtual node.")
		if c.hasOverlayOnEKS() {
			v.Chart.HostNetwork = true
			because("nomad-kubelet uses the network of its node, because the API server cannot reach the pods of your CNI.")
			if len(c.Nodes) == 1 {
				v.Chart.Replicas = 1 // two replicas cannot share the ports of one node
			}
		}
	case OpenShift:
		v.Chart.PodSecurityContext = map[string]*int64{"runAsUser": nil, "runAsGroup": nil, "fsGroup": nil}
		v.Chart.SecurityContextConstraint = "privileged"
		because("OpenShift chooses the user of the pods. Only pods that use the network of their node get more rights.")
	}
	if kind == K3s || kind == RKE2 || c.resolvesNodeNames() {
		v.Kubelet.AddressType = corev1.NodeHostName
		because("The Node publishes its address with the type Hostname, because the API server fails with InternalIP.")
	}
	if c.ciliumTaints() {
		v.Labels[corev1.LabelOSStable] = ""
		because("The empty label kubernetes.io/os keeps Cilium off the virtual node, which Cilium would taint.\n" +
			"It also keeps off your pods that select linux. docs/install/platforms.md#cilium shows how to avoid that.")
	}
	return v
}

// argument returns the value of a flag of a program in [Cluster.Arguments], and whether the flag is set.
func (c *Cluster) argument(program, flag string) (string, bool) {
	for _, arg := range c.Arguments[program] {
		if name, value, _ := strings.Cut(arg, "="); name == flag {
			return value, true
		}
	}
	return "", false
}

// verifiesKubelets reports whether the API server or metrics-server may refuse a self-signed certificate. The managed
// services do not show their flags.
func (c *Cluster) verifiesKubelets() bool {
	_, apiServerVerifies := c.argument(apiServer, "--kubelet-certificate-authority")
	insecure, isSet := c.argument(metricsServer, "--kubelet-insecure-tls")
	return apiServerVerifies || c.Arguments[metricsServer] != nil && (!isSet || insecure == "false") ||
		!slices.Contains([]Kind{Generic, Talos}, c.Kind())
}

// resolvesNodeNames reports whether the API server prefers the address type Hostname, which is its default.
func (c *Cluster) resolvesNodeNames() bool {
	types, isSet := c.argument(apiServer, "--kubelet-preferred-address-types")
	return c.Arguments[apiServer] != nil && (!isSet || strings.HasPrefix(types, string(corev1.NodeHostName)))
}

// hasOverlayOnEKS reports whether another CNI has replaced the one of AWS.
func (c *Cluster) hasOverlayOnEKS() bool {
	runs := func(name string) bool {
		return slices.ContainsFunc(c.DaemonSets, func(d appsv1.DaemonSet) bool {
			return d.Name == name && d.Status.DesiredNumberScheduled > 0
		})
	}
	return !runs("aws-node") && (runs("cilium") || runs("calico-node") || runs("kube-flannel-ds"))
}

// ciliumTaints reports whether Cilium's agent would get a pod on the virtual node only because of the label
// kubernetes.io/os. The pod cannot run there, so Cilium's operator would taint the Node.
func (c *Cluster) ciliumTaints() bool {
	return slices.ContainsFunc(c.DaemonSets, func(d appsv1.DaemonSet) bool {
		matches := func(os string) bool {
			labels := map[string]string{"type": "virtual-kubelet", corev1.LabelOSStable: os}
			ok, _ := nodeaffinity.GetRequiredNodeAffinity(&corev1.Pod{Spec: d.Spec.Template.Spec}).
				Match(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: labels}})
			return ok
		}
		return d.Spec.Template.Labels["k8s-app"] == "cilium" && matches("linux") && !matches("")
	})
}
