package translate

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// podSums returns what a kubelet derives from the containers for the pod's cgroup (ResourceConfigForPod in
// pkg/kubelet/cm/helpers_linux.go). A resource has a limit only if each container has one, and the pod has none of its
// own. The result is zero without any limit.
//
// It is among the inputs, because it follows a resize.
func (b *builder) podSums() (r runtimespec.Resources) {
	if b.runtime.Driver != DriverDocker || b.ownKernel() { // a kernel has its own cgroup
		return r
	}
	all, overhead := b.containers(), b.pod.Spec.Overhead
	summed := func(name corev1.ResourceName) bool {
		own := firstSet(b.pod.Spec.Resources).Limits[name]
		return own.IsZero() && !slices.ContainsFunc(all, func(c *container) bool {
			limit := c.Resources.Limits[name]
			return limit.Sign() <= 0
		})
	}
	bounded := func(milli int64) int64 { return int64(clampInt(milli)) }
	extraCPU := bounded(overhead.Cpu().MilliValue())
	if summed(corev1.ResourceCPU) {
		r.CPULimit = bounded(extraCPU + peak(all, func(c *container) int64 { return bounded(c.Resources.Limits.Cpu().MilliValue()) }))
	}
	if summed(corev1.ResourceMemory) && b.runtime.Config["memory_hard_limit"] == nil { // that key replaces the limits
		sum := peak(all, func(c *container) int64 { return int64(mib(*c.Resources.Limits.Memory())) })
		r.MemoryLimit = min(sum+toMB(*overhead.Memory()), math.MaxInt32) * mebi
	}
	if r != (runtimespec.Resources{}) {
		r.CPUShares = min(b.toMHz(extraCPU+peak(all, func(c *container) int64 { return bounded(milliCPU(c.Container)) })), maxShares)
	}
	return r
}
