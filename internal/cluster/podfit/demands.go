package podfit

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
)

// mostDemandBytes bounds the work for a pod. The rules ignore the demands beyond it. Each counts at least leastBytes.
const mostDemandBytes, leastBytes = 4 << 10, 32

// demand is one condition that a pod has for the labels of its Node.
type demand struct {
	rule             Rule
	field, key, text string
	holds            func(*corev1.Node) bool
}

// alternatives returns lists of demands. A Node must meet all demands of one list. There is at least one list.
func alternatives(pod *corev1.Pod) (lists [][]demand) {
	left := mostDemandBytes
	add := func(to []demand, rule Rule, field string, r corev1.NodeSelectorRequirement, isField bool) []demand {
		if left -= max(r.Size(), leastBytes); left < 0 {
			return to
		}
		term, key := corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{r}}, r.Key
		if isField { // the only field is the name
			term, key = corev1.NodeSelectorTerm{MatchFields: term.MatchExpressions}, corev1.LabelHostname
		}
		s, err := nodeaffinity.NewNodeSelector(&corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{term}})
		if err != nil {
			return to // the API server has the better message
		}
		text := fmt.Sprintf("%s %s %.200s", r.Key, r.Operator, strings.Join(r.Values, ", "))
		return append(to, demand{rule, strings.Replace(field, "KEY", key, 1), key, strings.TrimSpace(text), s.Match})
	}
	var common []demand
	for _, key := range slices.Sorted(maps.Keys(pod.Spec.NodeSelector)) {
		common = add(common, NodeLabels, "spec.nodeSelector[KEY]", corev1.NodeSelectorRequirement{
			Key: key, Operator: corev1.NodeSelectorOpIn, Values: []string{pod.Spec.NodeSelector[key]},
		}, false)
	}
	if pod.Spec.NodeName == "" { // only kube-scheduler needs these
		for field, key := range topologyKeys(pod) {
			common = add(common, MissingTopology, field,
				corev1.NodeSelectorRequirement{Key: key, Operator: corev1.NodeSelectorOpExists}, false)
		}
	}
	a := pod.Spec.Affinity
	if a == nil || a.NodeAffinity == nil || a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return [][]demand{common}
	}
	const field = "spec.affinity.nodeAffinity"
	for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		if len(term.MatchExpressions)+len(term.MatchFields) == 0 {
			continue // it matches no Node
		}
		list := slices.Clone(common)
		for i, r := range slices.Concat(term.MatchExpressions, term.MatchFields) {
			list = add(list, NodeLabels, field, r, i >= len(term.MatchExpressions))
		}
		if lists = append(lists, list); left < 0 {
			break
		}
	}
	if len(lists) == 0 || left < 0 {
		lists = append(lists, common)
	}
	return lists
}

// answer reports whether the Nodes of a virtual node meet a demand.
type answer int

const (
	never answer = iota
	maybe
	always
)

// best returns the answer for the alternative that fits best, and its first demand with that answer.
func best(lists [][]demand, meets func(demand) answer) (top answer, cause demand) {
	for i, list := range lists {
		worst, because := always, demand{}
		for _, d := range list {
			// Blame the runtime only if the Node meets the pod's own demands.
			if a := meets(d); a < worst || a == worst && strings.HasPrefix(because.key, nodelabels.RuntimePrefix) {
				worst, because = a, d
			}
		}
		if i == 0 || worst > top {
			top, cause = worst, because
		}
	}
	return top, cause
}

func on(node *corev1.Node) func(demand) answer {
	return func(d demand) answer {
		if d.holds(node) {
			return always
		}
		return never
	}
}

// foresee answers from the configuration. An administrator may have added other labels to the registered Nodes.
func (n Node) foresee(registered []*corev1.Node) func(demand) answer {
	fixed := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: n.Name, Labels: n.FixedLabels()}}
	return func(d demand) answer {
		named := func(name string) bool {
			return d.holds(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{d.key: name}}})
		}
		switch {
		case metav1.HasLabel(fixed.ObjectMeta, d.key):
		case n.fromNomad(d.key), slices.ContainsFunc(registered, d.holds),
			d.key == corev1.LabelHostname && slices.ContainsFunc(n.ClientNodeNames(), named):
			return maybe
		case d.key == corev1.LabelHostname:
			return never
		}
		return on(fixed)(d)
	}
}

// Selected finds a node selector, a required node affinity or a topologyKey that keeps a pod off all Nodes of the
// virtual node. The finding does not block the pod if a new Nomad client could meet the rule.
func (n Node) Selected(pod *corev1.Pod) *Finding {
	lists := alternatives(pod)
	if a, _ := best(lists, n.foresee(nil)); a == always {
		return nil
	}
	registered := n.registered()
	var missed demand
	for _, node := range registered {
		a, d := best(lists, on(node))
		if a == always {
			return nil
		}
		if _, isRuntime := n.runtimeOf(missed.key); !isRuntime { // the pod's author does not see that demand
			missed = d
		}
	}
	if a, d := best(lists, n.foresee(registered)); a == never {
		return n.unmet(d, true)
	}
	if len(registered) == 0 || n.Autoscale != nil {
		return nil
	}
	return n.unmet(missed, false)
}

// SelectedOn is [Node.Selected] for one registered Node, as it is now.
func (n Node) SelectedOn(pod *corev1.Pod, node *corev1.Node) *Finding {
	if a, d := best(alternatives(pod), on(node)); a == never {
		return n.unmet(d, false)
	}
	return nil
}

func (n Node) unmet(d demand, blocks bool) *Finding {
	if f := n.lacksRuntime(d); f != nil && !blocks {
		return f
	}
	f := &Finding{Rule: d.rule, Field: d.field, Blocks: blocks}
	if d.rule == MissingTopology {
		f.Problem = fmt.Sprintf("virtual node %s lacks the label %s, which the pod requires as a topologyKey", n.Name, d.key)
		f.Fix = "make the rule a preference, or " + n.provide(d.key)
		return f
	}
	f.Problem, f.Fix = fmt.Sprintf("%q does not match virtual node %s", d.text, n.Name), "remove it"
	if _, fixed := n.FixedLabels()[d.key]; !fixed && d.key != corev1.LabelHostname {
		f.Fix += ", or " + n.provide(d.key)
	}
	return f
}
