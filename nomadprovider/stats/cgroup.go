package stats

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// The metrics of cAdvisor for the limits of a container.
var (
	cadMemoryLimit = cadDesc("container_spec_memory_limit_bytes", "The memory limit, or 0 if there is none.")
	cadCPUPeriod   = cadDesc("container_spec_cpu_period", "The period of the CPU quota, in microseconds.")
	cadCPUQuota    = cadDesc("container_spec_cpu_quota", "The CPU limit, in microseconds for each period.")
	cadCPUShares   = cadDesc("container_spec_cpu_shares", "The CPU request, with 1024 for one core.")
)

type cgroup = agentapi.CgroupUsage

// cadCgroup has the metrics of cAdvisor that a VM lacks.
var cadCgroup = []struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(*cgroup) float64
}{
	{cadDesc("container_cpu_user_seconds_total", "CPU time in user mode."), prometheus.CounterValue,
		func(c *cgroup) float64 { return float64(c.UserCPU) / 1e9 }},
	{cadDesc("container_cpu_system_seconds_total", "CPU time in the kernel."), prometheus.CounterValue,
		func(c *cgroup) float64 { return float64(c.SystemCPU) / 1e9 }},
	{cadDesc("container_oom_events_total", "Processes killed for lack of memory."), prometheus.CounterValue,
		func(c *cgroup) float64 { return float64(c.OOMKills) }},
	{cadDesc("container_memory_failcnt", "How often the memory has reached its limit."), prometheus.CounterValue,
		func(c *cgroup) float64 { return float64(c.LimitHits) }},
	{cadDesc("container_memory_max_usage_bytes", "The highest memory usage so far."), prometheus.GaugeValue,
		func(c *cgroup) float64 { return float64(c.PeakMemory) }},
	{cadDesc("container_memory_mapped_file", "Bytes of files that are mapped into memory."), prometheus.GaugeValue,
		func(c *cgroup) float64 { return float64(c.MappedFiles) }},
	{cadDesc("container_processes", "Processes in the container."), prometheus.GaugeValue,
		func(c *cgroup) float64 { return float64(c.Processes) }},
	{cadDesc("container_threads", "Threads in the container."), prometheus.GaugeValue,
		func(c *cgroup) float64 { return float64(c.Threads) }},
	{cadDesc("container_threads_max", "The limit of threads, or 0 if there is none."), prometheus.GaugeValue,
		func(c *cgroup) float64 { return float64(c.ThreadLimit) }},
	{cadDesc("container_file_descriptors", "Open files of all processes."), prometheus.GaugeValue,
		func(c *cgroup) float64 { return float64(c.OpenFiles) }},
}

var cadDisk = map[*prometheus.Desc]func(*cgroup) map[string]uint64{
	diskDesc("reads", "Completed reads."):      func(c *cgroup) map[string]uint64 { return c.Reads },
	diskDesc("writes", "Completed writes."):    func(c *cgroup) map[string]uint64 { return c.Writes },
	diskDesc("reads_bytes", "Bytes read."):     func(c *cgroup) map[string]uint64 { return c.ReadBytes },
	diskDesc("writes_bytes", "Bytes written."): func(c *cgroup) map[string]uint64 { return c.WrittenBytes },
}

func diskDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("container_fs_"+name+"_total", help, append(slices.Clone(cadvisorLabels), "device"), nil)
}

func collectCgroup(m metrics, c *containerUsage, labels []string) {
	if c.Cgroup == nil {
		return
	}
	for _, s := range cadCgroup {
		m.send(c.At, s.desc, s.kind, s.value(c.Cgroup), labels...)
	}
	for desc, devices := range cadDisk {
		for device, v := range devices(c.Cgroup) {
			m.send(c.At, desc, prometheus.CounterValue, float64(v), append(slices.Clone(labels), device)...)
		}
	}
}

func collectLimits(m metrics, pod *corev1.Pod, c *containerUsage, labels []string) {
	const period, minQuota, minShares = 100_000, 1000, 2
	gauge := func(d *prometheus.Desc, v int64) { m.send(c.At, d, prometheus.GaugeValue, float64(v), labels...) }
	want := resourcesOf(pod, c.Name)
	memory := want.Limits.Memory().Value()
	if c.Cgroup != nil && c.Cgroup.MemoryLimit > 0 {
		memory = int64(c.Cgroup.MemoryLimit) // Nomad can also limit a container that has no limit
	}
	gauge(cadMemoryLimit, memory)
	gauge(cadCPUPeriod, period)
	gauge(cadCPUShares, max(want.Requests.Cpu().MilliValue()*1024/1000, minShares))
	if limit := want.Limits.Cpu().MilliValue(); limit > 0 {
		gauge(cadCPUQuota, max(limit*period/1000, minQuota))
	}
}
