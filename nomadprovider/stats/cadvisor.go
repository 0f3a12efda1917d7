package stats

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The metrics of cAdvisor, with the same labels as on a kubelet (containerPrometheusLabelsFunc in
// pkg/kubelet/server/server.go).
var (
	cadvisorLabels = []string{"container", "id", "image", "name", "namespace", "pod"}
	machineLabels  = []string{"boot_id", "machine_id", "system_uuid"}

	cadCPU = prometheus.NewDesc("container_cpu_usage_seconds_total",
		"Cumulative cpu time consumed in seconds.", append(slices.Clone(cadvisorLabels), "cpu"), nil)
	cadPeriods          = cadDesc("container_cpu_cfs_periods_total", "Number of elapsed enforcement period intervals.")
	cadThrottledPeriods = cadDesc("container_cpu_cfs_throttled_periods_total", "Number of throttled period intervals.")
	cadThrottled        = cadDesc("container_cpu_cfs_throttled_seconds_total",
		"Total time duration the container has been throttled.")
	cadMemory = cadDesc("container_memory_usage_bytes",
		"Current memory usage in bytes, including all memory regardless of when it was accessed")
	cadWorkingSet = cadDesc("container_memory_working_set_bytes", "Current working set in bytes.")
	cadRSS        = cadDesc("container_memory_rss", "Size of RSS in bytes.")
	cadCache      = cadDesc("container_memory_cache", "Number of bytes of page cache memory.")
	cadSwap       = cadDesc("container_memory_swap", "Container swap usage in bytes.")
	cadStart      = cadDesc("container_start_time_seconds",
		"Start time of the container since unix epoch in seconds.")
	cadSeen  = cadDesc("container_last_seen", "Last time a container was seen by the exporter")
	cadError = prometheus.NewDesc("container_scrape_error",
		"1 if there was an error while getting container metrics, 0 otherwise", nil, nil)
	machineCores  = prometheus.NewDesc("machine_cpu_cores", "Number of logical CPU cores.", machineLabels, nil)
	machineMemory = prometheus.NewDesc("machine_memory_bytes", "Amount of memory installed on the machine.",
		machineLabels, nil)
	cadFaults = prometheus.NewDesc("container_memory_failures_total", "Page faults.",
		append(slices.Clone(cadvisorLabels), "failure_type", "scope"), nil)

	cadNetwork = []struct {
		desc  *prometheus.Desc
		value func(*agentapi.Interface) uint64
	}{
		{netDesc("receive_bytes", "bytes received"),
			func(i *agentapi.Interface) uint64 { return i.Rx.Bytes }},
		{netDesc("receive_packets", "packets received"),
			func(i *agentapi.Interface) uint64 { return i.Rx.Packets }},
		{netDesc("receive_errors", "errors encountered while receiving"),
			func(i *agentapi.Interface) uint64 { return i.Rx.Errors }},
		{netDesc("receive_packets_dropped", "packets dropped while receiving"),
			func(i *agentapi.Interface) uint64 { return i.Rx.Dropped }},
		{netDesc("transmit_bytes", "bytes transmitted"),
			func(i *agentapi.Interface) uint64 { return i.Tx.Bytes }},
		{netDesc("transmit_packets", "packets transmitted"),
			func(i *agentapi.Interface) uint64 { return i.Tx.Packets }},
		{netDesc("transmit_errors", "errors encountered while transmitting"),
			func(i *agentapi.Interface) uint64 { return i.Tx.Errors }},
		{netDesc("transmit_packets_dropped", "packets dropped while transmitting"),
			func(i *agentapi.Interface) uint64 { return i.Tx.Dropped }},
	}
)

func cadDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, cadvisorLabels, nil)
}

func netDesc(name, what string) *prometheus.Desc {
	return prometheus.NewDesc("container_network_"+name+"_total", "Cumulative count of "+what,
		append(slices.Clone(cadvisorLabels), "interface"), nil)
}

// CAdvisor returns the metrics of /metrics/cadvisor. They are a subset of cAdvisor's.
func (g *Gatherer) CAdvisor() prometheus.Gatherer { return registry(cadvisorMetrics{g}) }

type cadvisorMetrics struct{ g *Gatherer }

// Describe implements [prometheus.Collector].
func (cadvisorMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		cadCPU, cadPeriods, cadThrottledPeriods, cadThrottled, cadMemory, cadWorkingSet, cadRSS, cadCache, cadSwap,
		cadStart, cadSeen, cadError, machineCores, machineMemory, cadFaults,
		cadMemoryLimit, cadCPUPeriod, cadCPUQuota, cadCPUShares,
	} {
		to <- d
	}
	for _, n := range cadNetwork {
		to <- n.desc
	}
	for _, c := range cadCgroup {
		to <- c.desc
	}
	for d := range cadDisk {
		to <- d
	}
}

// Collect implements [prometheus.Collector].
func (c cadvisorMetrics) Collect(to chan<- prometheus.Metric) {
	s := c.g.get(context.Background())
	metrics{to}.failed(cadError, s.err)
	c.machineTotals(metrics{to}, s)
	for i := range s.pods {
		p := &s.pods[i]
		for j := range p.containers {
			collectContainer(metrics{to}, p.Object, &p.containers[j])
		}
	}
}

// machineTotals emits the total cores and memory of the virtual node.
func (c cadvisorMetrics) machineTotals(m metrics, s *snapshot) {
	if len(s.node.machines) == 0 {
		return
	}
	var cpus int
	var memory uint64
	for _, h := range s.node.machines {
		cpus += h.CPUs
		memory += h.Memory
	}
	// Use the node's name as boot_id, machine_id and system_uuid. The Node's status does the same.
	ids := []string{c.g.o.Node, c.g.o.Node, c.g.o.Node}
	m.to <- prometheus.MustNewConstMetric(machineCores, prometheus.GaugeValue, float64(cpus), ids...)
	m.to <- prometheus.MustNewConstMetric(machineMemory, prometheus.GaugeValue, float64(memory), ids...)
}

func collectContainer(m metrics, pod *corev1.Pod, c *containerUsage) {
	id := translate.ContainerID(c.AllocID, translate.TaskName(c.Name))
	labels := []string{c.Name, id, imageOf(pod, c.Name), containerName(c.AllocID, c.Name), pod.Namespace, pod.Name}
	gauge := func(d *prometheus.Desc, v uint64) { m.send(c.At, d, prometheus.GaugeValue, float64(v), labels...) }
	counter := func(d *prometheus.Desc, v float64) { m.send(c.At, d, prometheus.CounterValue, v, labels...) }
	m.send(c.cpu.at, cadCPU, prometheus.CounterValue, float64(c.cpu.nanoseconds)/float64(time.Second),
		append(slices.Clone(labels), "total")...)
	if c.Periods > 0 { // the container has a CPU quota
		counter(cadPeriods, float64(c.Periods))
		counter(cadThrottledPeriods, float64(c.ThrottledPeriods))
		counter(cadThrottled, time.Duration(c.Throttled).Seconds())
	}
	gauge(cadMemory, c.Memory)
	gauge(cadWorkingSet, c.WorkingSet)
	gauge(cadRSS, c.RSS)
	gauge(cadCache, c.Cache)
	if c.Swap != nil {
		gauge(cadSwap, *c.Swap)
	}
	m.send(c.At, cadStart, prometheus.GaugeValue, seconds(c.StartedAt), labels...)
	m.send(c.At, cadSeen, prometheus.GaugeValue, float64(c.At.Unix()), labels...)
	for kind, n := range map[string]uint64{"pgfault": c.Faults, "pgmajfault": c.MajorFaults} {
		for _, scope := range []string{"container", "hierarchy"} {
			m.send(c.At, cadFaults, prometheus.CounterValue, float64(n), append(slices.Clone(labels), kind, scope)...)
		}
	}
	collectLimits(m, pod, c, labels)
	collectCgroup(m, c, labels)
	// Network metrics belong to the pod, so the container labels are empty.
	for i := range c.Interfaces {
		for _, n := range cadNetwork {
			m.send(c.At, n.desc, prometheus.CounterValue, float64(n.value(&c.Interfaces[i])),
				"", "nomad://"+c.AllocID, "", "", pod.Namespace, pod.Name, c.Interfaces[i].Name)
		}
	}
}

// imageOf returns the image of a container from the pod's status.
func imageOf(pod *corev1.Pod, container string) string {
	for _, list := range [][]corev1.ContainerStatus{pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses,
		pod.Status.EphemeralContainerStatuses} {
		for i := range list {
			if list[i].Name == container {
				return list[i].Image
			}
		}
	}
	return ""
}
