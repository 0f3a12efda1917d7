package room

import (
	"cmp"
	"math"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"
	schedulinghelper "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// amounts is what kube-scheduler counts: millicores, bytes and pods.
type amounts struct{ cpu, memory, disk, pods int64 }

func (a amounts) plus(o amounts) amounts {
	return amounts{a.cpu + o.cpu, a.memory + o.memory, a.disk + o.disk, a.pods + o.pods}
}

func (a amounts) atMost(o amounts) amounts {
	return amounts{min(a.cpu, o.cpu), min(a.memory, o.memory), min(a.disk, o.disk), min(a.pods, o.pods)}
}

func (a amounts) atLeast(o amounts) amounts {
	return amounts{max(a.cpu, o.cpu), max(a.memory, o.memory), max(a.disk, o.disk), max(a.pods, o.pods)}
}

// admits is the filter NodeResourcesFit of kube-scheduler, which ignores what a pod does not request.
func (a amounts) admits(bound, p amounts) bool {
	sum := bound.plus(p)
	return sum.pods <= a.pods && (p.cpu == 0 || sum.cpu <= a.cpu) && (p.memory == 0 || sum.memory <= a.memory) &&
		(p.disk == 0 || sum.disk <= a.disk)
}

func amountsOf(s jobsize.Size, pods int64, n *translate.NodeProfile) amounts {
	return amounts{s.MHz * 1000 / int64(max(n.MHzPerCore, 1)), s.MemoryMB << 20, s.DiskMB << 20, pods}
}

// pod is one version of a pod, with what both schedulers count for it.
type pod struct {
	*corev1.Pod
	priority int32
	requests amounts

	mu    sync.Mutex
	needs map[sizing]jobsize.Size
}

// sizing is what the size of a job depends on, besides the pod.
type sizing struct {
	virtualNode    string
	mhzPerCore     int
	oversubscribed bool
}

func newPod(p *corev1.Pod) *pod {
	const most = 1 << 50 // sums do not overflow
	r := resourcehelper.PodRequests(p, resourcehelper.PodResourcesOptions{UseStatusResources: true})
	requests := amounts{r.Cpu().MilliValue(), r.Memory().Value(), r.StorageEphemeral().Value(), 1}
	return &pod{
		Pod: p, priority: schedulinghelper.PodPriority(p),
		requests: requests.atLeast(amounts{}).atMost(amounts{most, most, most, 1}),
	}
}

// need returns what Nomad would reserve for the pod on a Node.
func (p *pod) need(n *translate.NodeProfile) jobsize.Size {
	if len(p.Spec.InitContainers)+len(p.Spec.Containers) > limits.Containers.Most {
		return jobsize.Size{MemoryMB: math.MaxInt32} // it will be rejected, and its outline would stall all offers
	}
	key := sizing{cmp.Or(n.VirtualNode, n.Name), n.MHzPerCore, n.MemoryOversubscription}
	p.mu.Lock()
	defer p.mu.Unlock()
	size, ok := p.needs[key]
	if !ok {
		size.MemoryMB = math.MaxInt32 // stays after a panic, which the pod's own pass reports
		_ = panics.Catch(func() error { size = jobsize.OfGroup(translate.Outline(p.Pod, *n)); return nil })
		if p.needs == nil {
			p.needs = map[sizing]jobsize.Size{}
		}
		p.needs[key] = size
	}
	return size
}

func (p *pod) mayPreempt() bool { return ptr.Deref(p.Spec.PreemptionPolicy, "") != corev1.PreemptNever }

// matches reports whether the labels and the taints of a Node allow the pod. The Node can be nil.
func (p *pod) matches(n *corev1.Node) bool {
	if n == nil || len(podfit.Untolerated(p.Pod, n.Spec.Taints)) > 0 {
		return false
	}
	match, missing := podfit.Labels(p.Pod, n)
	return match && missing == ""
}

// inOrder sorts pods by their priority, and then the oldest first.
func inOrder(a, b *pod) int {
	return cmp.Or(cmp.Compare(b.priority, a.priority), a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
		cmp.Compare(a.UID, b.UID))
}

func finished(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}

// awaitsClient reports whether a pod has never had an allocation, and still wants one.
func awaitsClient(p *corev1.Pod) bool {
	return p.DeletionTimestamp == nil && !finished(p) && translate.AllocID(&p.Status) == ""
}

// IsStuck reports whether a pod has a Node on which Nomad could not place it.
func IsStuck(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == translate.ConditionPlaced && c.Status == corev1.ConditionFalse
	}) && awaitsClient(p)
}

// turns bounds the work that one pass does for each namespace.
type turns map[string]int

func (t turns) over(p *pod) bool { return t[p.Namespace] >= 20 }

func (t turns) take(p *pod) { t[p.Namespace]++ }
