package nomadprovider

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"time"

	"k8s.io/component-base/metrics/legacyregistry"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/expiry"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/kubelet"
)

// watchCredentials serves the time left of this replica's tokens and certificates as metrics, until ctx ends.
func (p *Provider) watchCredentials(ctx context.Context, certificates map[string]kubelet.Certificate) {
	kubeletAPI := func(context.Context) []expiry.Credential {
		all := expiry.File("kubelet client CA", p.Config.Kubelet.ClientCAFile, expiry.Bundle)
		for node, get := range certificates {
			var leaf *x509.Certificate
			if c, err := get(&tls.ClientHelloInfo{}); err == nil {
				leaf = c.Leaf
			}
			all = append(all, expiry.Serving(node, leaf, p.Config.Kubelet.ServerTLSBootstrap))
		}
		return all
	}
	expiry.Watch(ctx, legacyregistry.Registerer(), "nomad_kubelet_", time.Minute,
		expiry.Join(expiry.OfNomad(p.Config.Nomad), expiry.OfKubeconfig(p.Config.Kubeconfig), kubeletAPI))
}
