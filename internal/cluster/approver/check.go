package approver

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
)

var errOtherUser = errors.New("the request is not from a virtual node")

var servingUsages = []certificatesv1.KeyUsage{
	certificatesv1.UsageServerAuth, certificatesv1.UsageDigitalSignature, certificatesv1.UsageKeyEncipherment,
}

// check returns nil if the request may be approved.
func (a *Approver) check(request *certificatesv1.CertificateSigningRequest, pods []*corev1.Pod) error {
	spec := request.Spec
	node, ok := strings.CutPrefix(spec.Username, "system:node:")
	if !ok || !slices.Contains(a.Nodes, node) || spec.SignerName != a.Signer {
		return errOtherUser
	}
	// A certificate without any extended usage would also be valid for clients.
	if !slices.Contains(spec.Usages, certificatesv1.UsageServerAuth) ||
		slices.ContainsFunc(spec.Usages, func(u certificatesv1.KeyUsage) bool { return !slices.Contains(servingUsages, u) }) {
		return fmt.Errorf("the usages %q are not those of a server", spec.Usages)
	}
	block, _ := pem.Decode(spec.Request)
	if block == nil {
		return errors.New("the request is not PEM")
	}
	csr, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return err
	}
	if csr.Subject.CommonName != spec.Username || !slices.Equal(csr.Subject.Organization, []string{"system:nodes"}) {
		return fmt.Errorf("the subject %q is not that of node %s", csr.Subject, node)
	}
	if len(csr.URIs)+len(csr.EmailAddresses) > 0 ||
		slices.ContainsFunc(csr.DNSNames, func(dns string) bool { return dns != node }) {
		return fmt.Errorf("the request has other names than %s", node)
	}
	for _, ip := range csr.IPAddresses {
		if !slices.ContainsFunc(pods, func(p *corev1.Pod) bool { return a.serves(p, ip) }) {
			return fmt.Errorf("no pod of nomad-kubelet has the address %s", ip)
		}
	}
	return nil
}

// serves reports whether the pod is a replica of nomad-kubelet with this address. Pods on virtual nodes do not count,
// because nomad-kubelet writes their addresses itself.
func (a *Approver) serves(p *corev1.Pod, ip net.IP) bool {
	return p.Spec.ServiceAccountName == name && !slices.Contains(a.Nodes, p.Spec.NodeName) &&
		p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed &&
		slices.ContainsFunc(p.Status.PodIPs, func(own corev1.PodIP) bool { return ip.Equal(net.ParseIP(own.IP)) })
}
