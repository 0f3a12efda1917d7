package nomadprovider

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"golang.org/x/time/rate"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-base/metrics/legacyregistry"
)

// serveHealth serves /readyz and /metrics until the listener is closed. Callers are not authenticated, so the
// responses contain no error details.
func (p *Provider) serveHealth(l net.Listener) {
	// Check readiness at most once a second. Any pod can call /readyz, and each check queries Nomad and Kubernetes.
	limit := rate.Sometimes{Interval: time.Second}
	var ready atomic.Bool
	check := func() {
		ctx, cancel := context.WithTimeout(context.Background(), 4*time.Second)
		defer cancel()
		err := p.ready(ctx)
		if err != nil {
			p.Log.Warn("not ready", "error", err)
		}
		ready.Store(err == nil)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(cachedMetrics(), promhttp.HandlerOpts{}))
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		limit.Do(check)
		listed, backlog := !p.leading.Load(), 0
		if c := p.controller.Load(); c != nil {
			listed, backlog = c.Progress()
		}
		switch {
		case !ready.Load():
			http.Error(w, "not ready: see the log", http.StatusServiceUnavailable)
		case !listed:
			http.Error(w, "not ready: listing pods and jobs", http.StatusServiceUnavailable)
		case backlog > 0:
			fmt.Fprintf(w, "catching up: %d pods left\n", backlog)
		}
	})
	_ = (&http.Server{Handler: mux, ReadTimeout: time.Minute, WriteTimeout: time.Minute}).Serve(l) // until l is closed
}

// cachedMetrics gathers the metrics at most twice a second. The limit is needed because the endpoint has no
// authentication, and gathering reads all pods.
func cachedMetrics() prometheus.GathererFunc {
	limit := rate.Sometimes{Interval: 500 * time.Millisecond}
	var latest atomic.Value
	return func() ([]*dto.MetricFamily, error) {
		limit.Do(func() {
			families, _ := legacyregistry.DefaultGatherer.Gather() // the kubelet API's /metrics logs these errors
			latest.Store(families)
		})
		return latest.Load().([]*dto.MetricFamily), nil
	}
}

// ready returns nil if Nomad accepts the token, the API server lets us act as the virtual nodes, and they are
// registered. A standby replica accepts a missing Node, because that could block a rollout: if the new configuration
// adds a virtual node, the old leader never registers that node.
func (p *Provider) ready(ctx context.Context) error {
	if p.webhook != nil {
		if err := p.webhook.Ready(); err != nil {
			return err
		}
	}
	standby := p.sawOtherLeader.Load() && !p.leading.Load()
	for _, vn := range p.Config.VirtualNodes {
		q := (&api.QueryOptions{Namespace: vn.Namespace, PerPage: 1}).WithContext(ctx)
		if _, _, err := p.Nomad.Jobs().List(q); err != nil {
			return fmt.Errorf("list Nomad jobs: %w", err)
		}
		_, err := cmp.Or(p.AsNode[vn.Name], p.Kube).CoreV1().Nodes().Get(ctx, vn.Name, metav1.GetOptions{})
		if err != nil && (!standby && !vn.NodePerClient || !apierrors.IsNotFound(err)) {
			return fmt.Errorf("read Node %s as its kubelet: %w", vn.Name, err)
		}
	}
	return nil
}
