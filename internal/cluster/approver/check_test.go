package approver

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"net/url"
	"testing"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
)

func TestCheck(t *testing.T) {
	type input struct {
		spec certificatesv1.CertificateSigningRequestSpec
		csr  x509.CertificateRequest
		pod  corev1.Pod
	}
	a := &Approver{Nodes: []string{"nomad", "second"}, Signer: "example.com/serving"}
	_, key, _ := ed25519.GenerateKey(nil)
	for name, change := range map[string]func(*input){
		"valid":                  func(*input) {},
		"a real node":            func(in *input) { in.spec.Username = "system:node:real" },
		"a user with its name":   func(in *input) { in.spec.Username = "nomad" },
		"another signer":         func(in *input) { in.spec.SignerName = "example.com/clients" },
		"a client certificate":   func(in *input) { in.spec.Usages = append(in.spec.Usages, "client auth") },
		"no extended usage":      func(in *input) { in.spec.Usages = in.spec.Usages[:1] },
		"another subject":        func(in *input) { in.csr.Subject.CommonName = "system:node:second" },
		"another group":          func(in *input) { in.csr.Subject.Organization = []string{"system:masters"} },
		"another name":           func(in *input) { in.csr.DNSNames = append(in.csr.DNSNames, "kubernetes") },
		"a URI":                  func(in *input) { in.csr.URIs = []*url.URL{{Scheme: "spiffe", Host: "x"}} },
		"another address":        func(in *input) { in.csr.IPAddresses = append(in.csr.IPAddresses, net.IP{10, 96, 0, 1}) },
		"a pod of somebody else": func(in *input) { in.pod.Spec.ServiceAccountName = "default" },
		"a pod on Nomad":         func(in *input) { in.pod.Spec.NodeName = "second" },
		"a pod that has ended":   func(in *input) { in.pod.Status.Phase = corev1.PodFailed },
	} {
		in := input{
			spec: certificatesv1.CertificateSigningRequestSpec{Username: "system:node:nomad", SignerName: a.Signer,
				Usages: []certificatesv1.KeyUsage{"digital signature", "server auth"}},
			csr: x509.CertificateRequest{Subject: pkix.Name{CommonName: "system:node:nomad",
				Organization: []string{"system:nodes"}}, DNSNames: []string{"nomad"}, IPAddresses: []net.IP{{10, 0, 0, 5}}},
			pod: corev1.Pod{Spec: corev1.PodSpec{ServiceAccountName: "nomad-kubelet", NodeName: "real"},
				Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: "10.0.0.5"}}}},
		}
		change(&in)
		der, err := x509.CreateCertificateRequest(rand.Reader, &in.csr, key)
		if err != nil {
			t.Fatal(err)
		}
		in.spec.Request = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
		err = a.check(&certificatesv1.CertificateSigningRequest{Spec: in.spec}, []*corev1.Pod{&in.pod})
		if (err == nil) != (name == "valid") {
			t.Errorf("%s: got error %v", name, err)
		}
	}
}
