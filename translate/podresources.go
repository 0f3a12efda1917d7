package translate

import (
	"cmp"
	"math"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// With pod-level resources, the runtime puts the containers into a cgroup with the pod's limits. Nomad knows only
// tasks, so the first main container also reserves what the pod requests beyond its containers.

func (b *builder) checkPodResources() {
	const field, fix = "spec.resources", ": set the resources of the containers"
	r := b.pod.Spec.Resources
	switch {
	case !asksForResources(r):
	case asksForResources(withoutCPUAndMemory(r)):
		b.reject(field, "only cpu and memory are supported: remove the others")
	case b.runtime.Driver == DriverQemu:
		b.reject(field, "a VM has the size of its container"+fix)
	case b.runtime.Driver == DriverMock:
	case !b.hasInputs():
		b.reject(field, "requires job layout 2, and so current Nomad clients"+fix)
	default:
		b.requireCurrentClient()
	}
}

func withoutCPUAndMemory(r *corev1.ResourceRequirements) *corev1.ResourceRequirements {
	r = r.DeepCopy()
	for _, list := range []corev1.ResourceList{r.Requests, r.Limits} {
		delete(list, corev1.ResourceCPU)
		delete(list, corev1.ResourceMemory)
	}
	return r
}

// podPlan is what pod-level resources mean for the containers.
type podPlan struct {
	cgroup runtimespec.Resources
	// memory is zero if only the containers have memory settings.
	memory memoryPlan
	// spareMHz and spareMB are what the tasks of the running pod would not reserve.
	spareMHz, spareMB int
	// spareRequest is each container's part of the memory that only the pod requests, in bytes.
	spareRequest int64
}

// podLevel returns the zero value for a pod without pod-level resources.
func (b *builder) podLevel() *podPlan {
	if b.podPlan != nil {
		return b.podPlan
	}
	p, r := &podPlan{}, b.pod.Spec.Resources
	if b.podPlan = p; !asksForResources(r) {
		return p
	}
	ofContainers := resourcehelper.AggregateContainerRequests(b.pod, resourcehelper.PodResourcesOptions{})
	request := func(name corev1.ResourceName) (q resource.Quantity) { // with the API server's defaults
		for _, list := range []corev1.ResourceList{r.Requests, ofContainers, r.Limits} {
			if q, ok := list[name]; ok {
				return q
			}
		}
		return q
	}
	cpu, memory, all := request(corev1.ResourceCPU), request(corev1.ResourceMemory), b.containers()
	// The API server also fills in a request for memory if the pod only limits its CPU.
	if !r.Limits.Memory().IsZero() || memory.Cmp(*ofContainers.Memory()) > 0 {
		p.memory = b.memoryFor(corev1.ResourceRequirements{
			Requests: corev1.ResourceList{corev1.ResourceMemory: memory}, Limits: r.Limits,
		})
		p.cgroup.MemoryLimit = int64(p.memory.limit+clampInt(toMB(*b.pod.Spec.Overhead.Memory()))) * mebi
	}
	p.spareMHz, p.spareMB = b.toMHz(cpu.MilliValue()), p.memory.reserve
	p.cgroup.CPUShares, p.cgroup.CPULimit = min(p.spareMHz, maxShares), min(r.Limits.Cpu().MilliValue(), math.MaxInt32)
	for _, c := range all {
		if !c.init || c.sidecar {
			p.spareMHz = max(0, p.spareMHz-b.toMHz(milliCPU(c.Container)))
			p.spareMB = max(0, p.spareMB-b.memory(c.Container).reserve)
		}
	}
	p.spareRequest = max(0, memory.Value()-ofContainers.Memory().Value()) / int64(max(len(all), 1))
	if p.memory.note != "" && b.runtime.Driver != DriverMock {
		b.note("spec.resources."+p.memory.field, "%s", p.memory.note)
	}
	return p
}

// memoryOf returns the plan of a container that shares the pod's memory.
func (p *podPlan) memoryOf(c *corev1.Container) memoryPlan {
	m := memoryPlan{reserve: mib(*c.Resources.Requests.Memory()), limit: p.memory.limit}
	if own := c.Resources.Limits.Memory(); !own.IsZero() {
		m.limit = mib(*own)
	}
	m.limit = max(m.limit, m.reserve)
	return m
}

// applyPodLevel completes the resources of a container whose memory limit is given in MiB.
func (b *builder) applyPodLevel(c *container, limit int) {
	p, task := b.podLevel(), c.task.Resources
	if *p == (podPlan{}) {
		return
	}
	if r := c.runtimeSpec.Resources; r != nil {
		r.CPUShares, r.CPULimit = min(cmp.Or(r.CPUShares, *task.CPU), maxShares), cmp.Or(r.CPULimit, p.cgroup.CPULimit)
		r.MemoryLimit, r.MemoryRequest = int64(limit)*mebi, r.MemoryRequest+p.spareRequest
		if !b.ownKernel() { // a kernel has its own cgroup
			c.runtimeSpec.Pod = &p.cgroup
		}
	}
	if c.index == len(b.pod.Spec.InitContainers) && c.runtimeSpec.Allocation == "" {
		task.CPU, task.MemoryMB = new(*task.CPU+p.spareMHz), new(*task.MemoryMB+p.spareMB)
	}
	if !b.in.Node.MemoryOversubscription || limit <= *task.MemoryMB {
		task.MemoryMaxMB = nil
	}
}
