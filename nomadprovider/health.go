package nomadprovider

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/hashicorp/nomad/api"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// serveHealth serves /readyz until l is closed. Only the log gets errors, because callers are not authenticated.
func (p *Provider) serveHealth(l net.Listener) {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if err := p.ready(r.Context()); err != nil {
			p.Log.Warn("not ready", "error", err)
			http.Error(w, "not ready: see the log", http.StatusServiceUnavailable)
		}
	})
	_ = (&http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}).Serve(l)
}

// ready returns nil if Nomad accepts the token and the virtual nodes are registered. A replica that waits for
// leadership checks only Nomad. Otherwise, a rollout that adds a virtual node would never end.
func (p *Provider) ready(ctx context.Context) error {
	standby := p.sawOtherLeader.Load() && !p.leading.Load()
	for _, vn := range p.Config.VirtualNodes {
		q := (&api.QueryOptions{Namespace: vn.Namespace, PerPage: 1}).WithContext(ctx)
		if _, _, err := p.Nomad.Jobs().List(q); err != nil {
			return fmt.Errorf("list Nomad jobs: %w", err)
		}
		if !standby {
			if _, err := p.Kube.CoreV1().Nodes().Get(ctx, vn.Name, metav1.GetOptions{}); err != nil {
				return err
			}
		}
	}
	return nil
}
