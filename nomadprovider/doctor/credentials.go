package doctor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/expiry"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// credentials reports the time left of each token and certificate. It also works if one of them has expired.
func (d *Doctor) credentials(ctx context.Context, r *report.Report) {
	const where, evicts = "credentials", "at its end, the nodes become NotReady, and Kubernetes evicts their pods"
	if d.Nomad != nil {
		r.Add(expiry.Checks(where, evicts, expiry.Nomad(ctx, d.Nomad, d.Config.Nomad))...)
	}
	r.Add(expiry.Checks(where, evicts, expiry.OfKubeconfig(d.Config.Kubeconfig)(ctx))...)
	kubeletAPI := expiry.File("kubelet client CA", d.Config.Kubelet.ClientCAFile, expiry.Bundle)
	r.Add(expiry.Checks(where, "at its end, kubectl logs and exec can fail",
		append(kubeletAPI, d.servingCertificates(ctx)...))...)
}

// servingCertificates asks the kubelet API of each virtual node, because a requested certificate is only in its memory.
func (d *Doctor) servingCertificates(ctx context.Context) (all []expiry.Credential) {
	k := d.Config.Kubelet
	if !k.ServerTLSBootstrap || d.Kube == nil {
		return expiry.File("kubelet certificate", k.TLSCertFile, expiry.Chain)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	nodes, err := d.Kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: translate.Domain + "/provided-by"})
	if err != nil {
		return nil // other checks report that
	}
	for _, vn := range d.Config.VirtualNodes {
		if i := slices.IndexFunc(nodes.Items, func(n corev1.Node) bool { return vn.HasNode(n.Name) }); i >= 0 {
			all = append(all, expiry.Serving(vn.Name, served(ctx, &nodes.Items[i]), true))
		}
	}
	return all
}

// served returns the certificate of a Node's kubelet API, or nil if it does not answer.
func served(ctx context.Context, n *corev1.Node) *x509.Certificate {
	if len(n.Status.Addresses) == 0 {
		return nil
	}
	port := strconv.Itoa(int(n.Status.DaemonEndpoints.KubeletEndpoint.Port))
	dialer := tls.Dialer{Config: &tls.Config{InsecureSkipVerify: true}} // nothing is sent, and only dates are read
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(n.Status.Addresses[0].Address, port))
	if err != nil {
		return nil
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates[0]
}
