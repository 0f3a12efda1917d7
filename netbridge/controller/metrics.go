package controller

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// The values of the metric label "task".
const (
	taskCollect = "collect"
	taskExport  = "export"
	taskImport  = "import"
	taskPods    = "pods"
	taskVMs     = "vms"
)

// metrics are the controller's metrics. Their names start with netbridge_controller_.
type metrics struct {
	registry *prometheus.Registry

	leads prometheus.Gauge
	// exported is the number of instances that the controller has registered in Consul.
	exported prometheus.Gauge
	// imported is the number of endpoints that come from Consul or Nomad.
	imported prometheus.Gauge
	// created is the number of Services that the controller created because of [AnnotationImport] on a Namespace.
	created prometheus.Gauge
	// released counts the removed nodes whose addresses were released, by kind of node.
	released *prometheus.CounterVec
	// held is the number of vanished nodes or services whose removal is delayed.
	held *prometheus.GaugeVec
	// invalid is the number of objects with an invalid annotation.
	invalid *prometheus.GaugeVec
	// errors counts the failed reconcile passes, by the label "task".
	errors *prometheus.CounterVec
}

func newMetrics() *metrics {
	const ns, sub = "netbridge", "controller"
	gauge := func(name, help string) prometheus.Gauge {
		return prometheus.NewGauge(prometheus.GaugeOpts{Namespace: ns, Subsystem: sub, Name: name, Help: help})
	}
	gauges := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Namespace: ns, Subsystem: sub, Name: name, Help: help},
			[]string{"task"})
	}
	counters := func(name, help, label string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: name, Help: help},
			[]string{label})
	}
	m := &metrics{
		registry: prometheus.NewRegistry(),
		leads:    gauge("leader", "Whether this process is the leader."),
		exported: gauge("exported_instances", "Instances of the cluster's Services in Consul."),
		imported: gauge("imported_endpoints", "Endpoints in the cluster that are instances in Consul or Nomad."),
		created:  gauge("created_services", "Services that the controller created for Namespaces."),
		released: counters("nodes_released_total", "Removed nodes whose addresses were released.", "kind"),
		held:     gauges("held", "Nodes or services that are missing, but kept for now."),
		invalid:  gauges("invalid_objects", "Objects with an invalid annotation."),
		errors:   counters("errors_total", "Failed passes.", "task"),
	}
	m.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		m.leads, m.exported, m.imported, m.created, m.released, m.held, m.invalid, m.errors)
	return m
}
