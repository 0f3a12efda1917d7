package burst

import (
	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/component-base/metrics/legacyregistry"
)

var (
	decisions = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "nomad_kubelet_burst_decisions_total",
		Help: "Number of decisions about unschedulable pods. The result is allowed, or the reason for a refusal.",
	}, []string{"node", "result"})
	plansTotal = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "nomad_kubelet_burst_plans_total",
		Help: "Number of dry runs that nomad-kubelet has requested from Nomad's scheduler.",
	})
	waitSeconds = prometheus.NewHistogram(prometheus.HistogramOpts{
		Name:    "nomad_kubelet_burst_wait_seconds",
		Help:    "Time that a burst pod was unschedulable before it was bound to a virtual node.",
		Buckets: []float64{1, 5, 15, 30, 35, 45, 60, 120, 300, 600, 1800},
	})
	evictions = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "nomad_kubelet_home_evictions_total",
		Help: "Number of attempts to evict a burst pod. The result is evicted or refused.",
	}, []string{"node", "result"})
)

func init() { legacyregistry.RawMustRegister(decisions, plansTotal, waitSeconds, evictions) }
