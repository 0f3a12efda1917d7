package room

import (
	"cmp"
	"math"
	"slices"

	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
)

// This file follows kube-scheduler (pkg/scheduler/framework/plugins/defaultpreemption, and ../preemption).

// choice is a way to make room for a pod.
type choice struct {
	at *place
	// ending has the pods of lower priority that are being deleted anyway.
	victims, ending []tenant
	// violations counts the victims that their PodDisruptionBudget does not allow.
	violations int
}

// choose takes all pods of lower priority, and then spares one after the other while the pod still fits: first those
// that a budget protects, and then the most important. It ignores the pods whose room is promised.
func choose(
	p *pod, at *place, budgets cache.Indexer, promised []types.UID, fits func(freed jobsize.Size) bool,
) (c choice, ok bool) {
	c.at = at
	var lower []tenant
	var freed jobsize.Size
	for _, t := range at.tenants {
		if t.priority >= p.priority || slices.Contains(promised, t.UID) {
			continue
		}
		if freed = freed.Plus(t.size); t.DeletionTimestamp != nil {
			c.ending = append(c.ending, t)
		} else {
			lower = append(lower, t)
		}
	}
	if !fits(freed) {
		return c, false
	}
	slices.SortFunc(lower, func(a, b tenant) int { return inOrder(a.pod, b.pod) })
	protected, rest := splitByBudgets(lower, budgets)
	for i, t := range append(protected, rest...) {
		if less := freed.Minus(t.size); fits(less) {
			freed = less
		} else if c.victims = append(c.victims, t); i < len(protected) {
			c.violations++
		}
	}
	return c, true
}

// splitByBudgets separates the pods whose end would exceed a budget, if all before them end, too.
func splitByBudgets(pods []tenant, budgets cache.Indexer) (protected, rest []tenant) {
	if budgets == nil {
		return nil, pods
	}
	used := map[*policyv1.PodDisruptionBudget]int32{}
	for _, t := range pods {
		list := &rest
		inNamespace, _ := budgets.ByIndex(cache.NamespaceIndex, t.Namespace) // the index exists
		for _, x := range inNamespace {
			b := x.(*policyv1.PodDisruptionBudget)
			selector, err := metav1.LabelSelectorAsSelector(b.Spec.Selector)
			if _, counted := b.Status.DisruptedPods[t.Name]; err != nil || counted || !selector.Matches(labels.Set(t.Labels)) {
				continue
			}
			if used[b]++; used[b] > b.Status.DisruptionsAllowed {
				list = &protected
			}
		}
		*list = append(*list, t)
	}
	return protected, rest
}

// better prefers the fewest violations, then the lowest priority of the most important victim, and then the lowest sum
// of all priorities, in which each victim counts.
func better(a, b choice) int {
	highestA, sumA := a.priorities()
	highestB, sumB := b.priorities()
	return cmp.Or(a.violations-b.violations, cmp.Compare(highestA, highestB), cmp.Compare(sumA, sumB))
}

// priorities shifts the priorities, so that all are above 0.
func (c choice) priorities() (highest, sum int64) {
	for _, t := range c.victims {
		n := int64(t.priority) - math.MinInt32 + 1
		highest, sum = max(highest, n), sum+n
	}
	return highest, sum
}
