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
	exposedGauge = prometheus.NewDesc("nomad_kubelet_clients_unprotected",
		"Nomad clients of a pool with autoscale that may have data, and lack their idle jobs.", []string{"node"}, nil)
	chosenGauge = prometheus.NewDesc("nomad_kubelet_clients_chosen",
		"Nomad clients that must stay, but whose removal the Autoscaler has begun.", []string{"node"}, nil)
)

// count is the result for one pool.
type count struct {
	node                             string
	wanted, present, exposed, chosen int
	// withheld is true if the Autoscaler must not see wanted.
	withheld bool
}

// gauges is a [prometheus.Collector] whose series can be absent.
type gauges struct{ counts atomic.Pointer[[]count] }

func (*gauges) Describe(to chan<- *prometheus.Desc) {
	to <- wantedGauge
	to <- presentGauge
	to <- exposedGauge
	to <- chosenGauge
}

func (g *gauges) Collect(to chan<- prometheus.Metric) {
	if counts := g.counts.Load(); counts != nil {
		for _, c := range *counts {
			send := func(d *prometheus.Desc, n int) {
				to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(n), c.node)
			}
			if !c.withheld {
				send(wantedGauge, c.wanted)
			}
			send(presentGauge, c.present)
			send(exposedGauge, c.exposed)
			send(chosenGauge, c.chosen)
		}
	}
}
