package stats

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// Summary returns the content of /stats/summary, optionally with only CPU and memory. It fails only if there are no
// values at all.
func (g *Gatherer) Summary(ctx context.Context, onlyCPUAndMemory bool) (*statsapi.Summary, error) {
	return g.summary(g.get(ctx), onlyCPUAndMemory)
}

func (g *Gatherer) summary(s *snapshot, onlyCPUAndMemory bool) (*statsapi.Summary, error) {
	if s.err != nil && len(s.pods) == 0 && len(s.node.machines) == 0 {
		return nil, fmt.Errorf("statistics of node %q: %w", g.o.Node, s.err)
	}
	out := &statsapi.Summary{Node: g.nodeStats(s), Pods: make([]statsapi.PodStats, 0, len(s.pods))}
	for i := range s.pods {
		out.Pods = append(out.Pods, podStats(&s.pods[i], !onlyCPUAndMemory))
	}
	if onlyCPUAndMemory {
		out.Node.Fs = nil
	}
	return out, nil
}

func (g *Gatherer) nodeStats(s *snapshot) statsapi.NodeStats {
	n := statsapi.NodeStats{NodeName: g.o.Node, StartTime: metav1.NewTime(g.started)}
	if len(s.node.machines) == 0 {
		return n
	}
	n.CPU = s.node.cpu.stats()
	var total, available uint64
	fs := statsapi.FsStats{AvailableBytes: new(uint64), CapacityBytes: new(uint64), UsedBytes: new(uint64)}
	for _, m := range s.node.machines {
		total += m.Memory
		available += m.Available
		*fs.AvailableBytes += m.DiskFree
		*fs.CapacityBytes += m.Disk
		*fs.UsedBytes += m.DiskUsed
	}
	used := total - min(total, available)
	fs.Time = n.CPU.Time
	n.Memory = &statsapi.MemoryStats{Time: n.CPU.Time, AvailableBytes: &available, UsageBytes: &used,
		WorkingSetBytes: &used}
	n.Fs = &fs
	return n
}

func podStats(p *podUsage, all bool) statsapi.PodStats {
	pod := p.Object
	out := statsapi.PodStats{
		PodRef: statsapi.PodReference{Name: pod.Name, Namespace: pod.Namespace, UID: string(pod.UID)},
		CPU:    p.cpu.stats(),
		Memory: &statsapi.MemoryStats{Time: metav1.NewTime(p.cpu.at), WorkingSetBytes: new(uint64),
			UsageBytes: new(uint64), RSSBytes: new(uint64)},
		Containers: make([]statsapi.ContainerStats, 0, len(p.containers)),
	}
	if pod.Status.StartTime != nil {
		out.StartTime = *pod.Status.StartTime
	}
	if all {
		out.VolumeStats = p.volumes
	}
	var swap sumOf[uint64]
	for i := range p.containers {
		c := &p.containers[i]
		out.Containers = append(out.Containers, containerStats(c, limitOf(pod, c.Name)))
		*out.Memory.WorkingSetBytes += c.WorkingSet
		*out.Memory.UsageBytes += c.Memory
		*out.Memory.RSSBytes += c.RSS
		swap.add(c.Swap)
		if all && c.Interfaces != nil {
			out.Network = networkStats(c.At, c.Interfaces)
		}
	}
	if s := swap.get(); s != nil {
		out.Swap = &statsapi.SwapStats{Time: out.Memory.Time, SwapUsageBytes: s}
	}
	return out
}

func containerStats(c *containerUsage, limit uint64) statsapi.ContainerStats {
	u := c.Usage
	out := statsapi.ContainerStats{
		Name: c.Name, StartTime: metav1.NewTime(c.StartedAt), CPU: c.cpu.stats(),
		Memory: &statsapi.MemoryStats{
			Time: metav1.NewTime(u.At), WorkingSetBytes: &u.WorkingSet, UsageBytes: &u.Memory, RSSBytes: &u.RSS,
			PageFaults: &u.Faults, MajorPageFaults: &u.MajorFaults,
		},
	}
	if limit > 0 {
		out.Memory.AvailableBytes = new(limit - min(limit, u.WorkingSet))
	}
	if u.Swap != nil {
		out.Swap = &statsapi.SwapStats{Time: out.Memory.Time, SwapUsageBytes: u.Swap}
	}
	return out
}

func (u cpuUsage) stats() *statsapi.CPUStats {
	s := &statsapi.CPUStats{Time: metav1.NewTime(u.at), UsageCoreNanoSeconds: &u.nanoseconds}
	if u.cores != nil {
		s.UsageNanoCores = new(uint64(*u.cores * float64(time.Second)))
	}
	return s
}

// defaultInterface is the interface that provides the pod's top-level network statistics, as in the kubelet
// (network.DefaultInterfaceName).
const defaultInterface = "eth0"

func networkStats(at time.Time, list []agentapi.Interface) *statsapi.NetworkStats {
	out := &statsapi.NetworkStats{Time: metav1.NewTime(at)}
	for _, i := range list {
		s := statsapi.InterfaceStats{
			Name: i.Name, RxBytes: new(i.Rx.Bytes), RxErrors: new(i.Rx.Errors), TxBytes: new(i.Tx.Bytes),
			TxErrors: new(i.Tx.Errors),
		}
		out.Interfaces = append(out.Interfaces, s)
		if i.Name == defaultInterface {
			out.InterfaceStats = s
		}
	}
	return out
}

// limitOf returns the memory limit of a container in bytes, or 0 if it has none.
func limitOf(pod *corev1.Pod, container string) uint64 {
	return uint64(max(resourcesOf(pod, container).Limits.Memory().Value(), 0))
}

func resourcesOf(pod *corev1.Pod, container string) *corev1.ResourceRequirements {
	pod = podsize.Of(pod).Reported(pod).Pod(pod) // a resize can be pending
	for _, list := range [][]corev1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range list {
			if list[i].Name == container {
				return &list[i].Resources
			}
		}
	}
	return &corev1.ResourceRequirements{}
}

// sumOf adds values. The sum is unknown if one of the values is nil.
type sumOf[T uint64 | float64] struct {
	value   T
	unknown bool
}

func (s *sumOf[T]) add(v *T) {
	if v == nil {
		s.unknown = true
		return
	}
	s.value += *v
}

func (s *sumOf[T]) get() *T {
	if s.unknown {
		return nil
	}
	return &s.value
}
