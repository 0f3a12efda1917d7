package autoscale

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	wantedGauge = prometheus.NewDesc("nomad_kubelet_clients_wanted",
		"Nomad clients that a pool with autoscale needs.", []string{"node"}, nil)
	presentGauge = prometheus.NewDesc("nomad_kubelet_clients_present",
		"Nomad clients of a pool with autoscale that are in contact with Nomad.", []string{"node"}, nil)
)

// count is the result for one pool.
type count struct {
	node            string
	wanted, present int
}

// gauges is a [prometheus.Collector] whose series can be absent.
type gauges struct{ counts atomic.Pointer[[]count] }

func (*gauges) Describe(to chan<- *prometheus.Desc) {
	to <- wantedGauge
	to <- presentGauge
}

func (g *gauges) Collect(to chan<- prometheus.Metric) {
	if counts := g.counts.Load(); counts != nil {
		for _, c := range *counts {
			to <- prometheus.MustNewConstMetric(wantedGauge, prometheus.GaugeValue, float64(c.wanted), c.node)
			to <- prometheus.MustNewConstMetric(presentGauge, prometheus.GaugeValue, float64(c.present), c.node)
		}
	}
}
