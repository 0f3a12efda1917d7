// Package metrics defines the Prometheus metrics of nomad-kubelet (docs/reference/metrics.md). No label depends on a
// pod or a Nomad client, so the number of series grows only with the number of virtual nodes.
package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/component-base/metrics/legacyregistry"
	_ "k8s.io/component-base/metrics/prometheus/restclient" // the metrics of client-go
	_ "k8s.io/component-base/metrics/prometheus/workqueue"  // the metrics of work queues
)

const prefix = "nomad_kubelet_"

var startBuckets = []float64{0.05, 0.1, 0.25, 0.5, 1, 2, 4, 8, 15, 30, 60, 120, 300, 600, 1800}

// Counters and histograms.
var (
	EventLag = histogram("event_lag_seconds", "Time from an update of an allocation in Nomad until its event is read.",
		[]float64{0.01, 0.05, 0.25, 1, 5, 15, 60}).WithLabelValues()
	ReconcileErrors = counter("reconcile_errors_total", "Failed reconcile passes of pods.").WithLabelValues()

	PodStart     = histogram("pod_start_seconds", "Time from the creation of a pod until it runs.", startBuckets, "node")
	PodStartStep = histogram("pod_start_step_seconds", "Duration of each step of a pod's start.",
		startBuckets, "node", "step")
	PodsRejected      = counter("pods_rejected_total", "Pods that cannot run on Nomad.", "node", "reason")
	ContainerRestarts = counter("container_restarts_total", "Restarts of containers and VMs.", "node")

	BurstDecisions = counter("burst_decisions_total",
		"Decisions about unschedulable pods. The result is allowed, or the reason for a refusal.", "node", "result")
	BurstPlans = counter("burst_plans_total", "Dry runs of Nomad's scheduler.").WithLabelValues()
	BurstWait  = histogram("burst_wait_seconds", "Time that a burst pod was unschedulable before it was bound.",
		[]float64{1, 5, 15, 30, 35, 45, 60, 120, 300, 600, 1800}).WithLabelValues()
	HomeEvictions = counter("home_evictions_total",
		"Attempts to evict a burst pod. The result is evicted or refused.", "node", "result")
)

// Gauges. Their values are computed for each scrape; see [RegisterGauges].
var (
	BuildInfo    = gauge("build_info", "The version of nomad-kubelet. The value is always 1.", "version")
	Leader       = gauge("leader", "Whether this process is the leader.")
	Synced       = gauge("caches_synced", "Whether the leader has listed all pods and jobs, and reconciles them.")
	Backlog      = gauge("pods_to_catch_up", "Existing pods that a new leader has not checked yet.")
	NomadUp      = gauge("nomad_up", "Whether Nomad is reachable and its event streams work.")
	OrphanGuard  = gauge("orphan_guard_active", "Whether many jobs have no pod, and will be deleted after orphanGuard.")
	Agents       = gauge("agents", "Nomad clients by the state of their agent.", "node", "state")
	DirectAgents = gauge("agents_direct", "Agents whose streams bypass Nomad.", "node")
	DiskPressure = gauge("clients_with_disk_pressure", "Nomad clients whose disk is too full for new pods.", "node")
	Pods         = gauge("pods", "Pods by phase.", "node", "phase")
	PodsUnplaced = gauge("pods_unplaced", "Pods for which Nomad has found no client.", "node", "reason")
	Allocatable  = gauge("allocatable", "What pods can request, in cores, bytes or pods.", "node", "resource")
	Requested    = gauge("requested", "What unfinished pods request, in cores, bytes or pods.", "node", "resource")
)

func counter(name, help string, labels ...string) *prometheus.CounterVec {
	c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: prefix + name, Help: help}, labels)
	legacyregistry.RawMustRegister(c)
	return c
}

func histogram(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	h := prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: prefix + name, Help: help, Buckets: buckets}, labels)
	legacyregistry.RawMustRegister(h)
	return h
}

func gauge(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prefix+name, help, labels, nil)
}

// Scrape is one Prometheus scrape in progress. Call Set to add gauges to it.
type Scrape chan<- prometheus.Metric

// Set reports the value of a gauge for the given label values.
func (s Scrape) Set(gauge *prometheus.Desc, value float64, labels ...string) {
	s <- prometheus.MustNewConstMetric(gauge, prometheus.GaugeValue, value, labels...)
}

// SetBool reports 1 for true, and 0 for false.
func (s Scrape) SetBool(gauge *prometheus.Desc, value bool) {
	if value {
		s.Set(gauge, 1)
	} else {
		s.Set(gauge, 0)
	}
}

// RegisterGauges registers a function that reports gauges for each Prometheus scrape. The function must report the same
// set of gauges each time.
func RegisterGauges(collect func(Scrape)) (unregister func()) {
	c := prometheus.CollectorFunc(func(to chan<- prometheus.Metric) { collect(to) })
	legacyregistry.RawMustRegister(c)
	return func() { legacyregistry.Registerer().Unregister(c) }
}
