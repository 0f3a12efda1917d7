package expiry

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// gauges is a [prometheus.Collector] for the credentials that it has last seen.
type gauges struct {
	left, lifetime *prometheus.Desc

	mu    sync.Mutex
	known map[string]Credential
}

func newGauges(prefix string) *gauges {
	gauge := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc(prefix+name, help, []string{"credential"}, nil)
	}
	return &gauges{
		left:     gauge("credential_expires_in_seconds", "Time until a token or a certificate expires."),
		lifetime: gauge("credential_lifetime_seconds", "Time from the issue of a token or a certificate until it expires."),
	}
}

// Watch reads a source at an interval, and serves its metrics with a prefix, until ctx ends.
func Watch(ctx context.Context, r prometheus.Registerer, prefix string, interval time.Duration, source Source) {
	g := newGauges(prefix)
	if r.Register(g) != nil {
		return // the process has another watch
	}
	defer r.Unregister(g)
	for again := true; again; again = timeutil.Sleep(ctx, interval) {
		g.set(source(ctx))
	}
}

// set keeps the last times of a credential that is unknown now. It can be unknown because it has expired.
func (g *gauges) set(credentials []Credential) {
	g.mu.Lock()
	defer g.mu.Unlock()
	known := map[string]Credential{}
	for _, c := range credentials {
		if last, ok := g.known[c.Name]; !c.Unknown {
			known[c.Name] = c
		} else if ok {
			known[c.Name] = last
		}
	}
	g.known = known
}

func (g *gauges) Describe(to chan<- *prometheus.Desc) {
	to <- g.left
	to <- g.lifetime
}

func (g *gauges) Collect(to chan<- prometheus.Metric) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for name, c := range g.known {
		left, lifetime := math.Inf(1), math.Inf(1)
		if !c.Expires.IsZero() {
			left, lifetime = time.Until(c.Expires).Seconds(), c.Expires.Sub(c.Issued).Seconds()
		}
		to <- prometheus.MustNewConstMetric(g.left, prometheus.GaugeValue, left, name)
		to <- prometheus.MustNewConstMetric(g.lifetime, prometheus.GaugeValue, lifetime, name)
	}
}
