// Package daemonsets finds the DaemonSets that get pods on virtual nodes without asking for that.
package daemonsets

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
)

// largestAffinity is the size in bytes up to which an affinity gets a command. The search for a label is quadratic.
const largestAffinity = 4096

// Check returns a warning for each DaemonSet that tolerates all taints and selects one of the virtual nodes.
func Check(where string, sets []appsv1.DaemonSet, nodes []corev1.Node) (checks []report.Check) {
	for _, set := range sets {
		spec := set.Spec.Template.Spec
		if !slices.ContainsFunc(spec.Tolerations, toleratesAll) {
			continue
		}
		affinity := nodeaffinity.GetRequiredNodeAffinity(&corev1.Pod{Spec: spec})
		if !slices.ContainsFunc(nodes, func(n corev1.Node) bool { ok, _ := affinity.Match(&n); return ok }) {
			continue
		}
		remedy := "add the requirement type NotIn [virtual-kubelet] to each term of its node affinity"
		if spec.Affinity.Size() <= largestAffinity {
			remedy = labelRemedy(&spec, nodes) + command(&set)
		}
		checks = append(checks, report.Check{
			Where: where, What: "DaemonSet " + set.Namespace + "/" + set.Name, Result: report.Warn,
			Found:  "tolerates all taints, so it gets a pod on each virtual node",
			Breaks: "if Nomad cannot run the pod, it stays Pending, and can keep each update from the regular nodes",
			Remedy: remedy,
		})
	}
	return checks
}

// labelRemedy names a label that keeps a workload off the nodes, or returns "". Platforms undo a patch of their
// DaemonSets, so a label is the better fix.
func labelRemedy(spec *corev1.PodSpec, nodes []corev1.Node) string {
	a := spec.Affinity
	if a == nil || a.NodeAffinity == nil || a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return ""
	}
	affinity := nodeaffinity.GetRequiredNodeAffinity(&corev1.Pod{Spec: *spec})
	for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
		for _, e := range term.MatchExpressions {
			if e.Operator != corev1.NodeSelectorOpNotIn || len(e.Values) == 0 || e.Key == "type" ||
				strings.HasPrefix(e.Key, "kubernetes.io/") {
				continue
			}
			stillMatches := func(n corev1.Node) bool {
				n.Labels = labels.Merge(n.Labels, labels.Set{e.Key: e.Values[0]})
				ok, _ := affinity.Match(&n)
				return ok
			}
			if !slices.ContainsFunc(nodes, stillMatches) {
				return fmt.Sprintf("add the label %s with one of the values %q to nodeLabels, or run:\n", e.Key, e.Values)
			}
		}
	}
	return ""
}

func toleratesAll(t corev1.Toleration) bool {
	return t.Key == "" && (t.Effect == "" || t.Effect == corev1.TaintEffectNoSchedule)
}

// installationFields are the fields of the Installation of Calico's operator that configure its DaemonSets.
var installationFields = map[string]string{
	"calico-node": "calicoNodeDaemonSet", "csi-node-driver": "csiNodeDriverDaemonSet",
}

// command returns a command that keeps a DaemonSet off virtual nodes. Kubernetes combines the terms of a node affinity
// with OR, so the patch adds the requirement to every term.
func command(set *appsv1.DaemonSet) string {
	affinity := nodelabels.Require(set.Spec.Template.Spec.Affinity, corev1.NodeSelectorRequirement{
		Key: "type", Operator: corev1.NodeSelectorOpNotIn, Values: []string{"virtual-kubelet"},
	})
	// Calico's operator would undo a patch of the DaemonSet. Its field replaces the whole affinity.
	if o, field := metav1.GetControllerOf(set), installationFields[set.Name]; o != nil && field != "" &&
		o.Kind == "Installation" && strings.HasPrefix(o.APIVersion, "operator.tigera.io/") && o.Name == "default" {
		return fmt.Sprintf(`kubectl patch installation.operator.tigera.io default --type merge -p '{"spec":{%q:%s}}'`,
			field, templatePatch(affinity))
	}
	required := affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	return fmt.Sprintf("kubectl -n %s patch daemonset %s -p '%s'", set.Namespace, set.Name, templatePatch(
		&corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: required}}))
}

func templatePatch(a *corev1.Affinity) string {
	data, _ := json.Marshal(a) // cannot fail
	// Escape single quotes, because the patch is printed as a single-quoted shell argument. The DaemonSet's node
	// affinity can contain quotes.
	return `{"spec":{"template":{"spec":{"affinity":` + strings.ReplaceAll(string(data), "'", `\u0027`) + `}}}}`
}
