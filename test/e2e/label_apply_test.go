package e2e

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// An unchanged pod can be applied again, although its manifest has fields to which the label adds.
func TestLabelAppliedAgain(t *testing.T) {
	t.Parallel()
	const spot = "tolerations: [{key: spot, operator: Exists, effect: NoSchedule}]"
	variants := []string{
		"nodeSelector: {kubernetes.io/os: linux}", spot, "nodeSelector: {}, tolerations: [], affinity: {}",
		"nodeSelector: null, tolerations: null, runtimeClassName: null",
		// Two virtual nodes take this pod, so the label adds to its affinity.
		`tolerations: [{key: example.com/second}], affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution:
  {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: DoesNotExist}]}]}}}`,
	}
	for _, mode := range []string{"always", "sandbox"} {
		ns := namespace(t, kube)
		// Without a scheduler, nothing else changes the pods.
		create(t, kube, ns, plainPod(t, "older", "schedulerName: none, "+spot))
		labelNamespace(t, ns, mode, pod("p", "true"))
		for _, onServer := range []string{"false", "true"} {
			var manifest strings.Builder
			for i, fields := range variants {
				fmt.Fprintf(&manifest, "---\n{apiVersion: v1, kind: Pod, metadata: {name: p%d-%s}, spec: {schedulerName: none, "+
					"containers: [{name: c, image: %q}], %s}}\n", i, onServer, image, fields)
			}
			for _, command := range []string{"apply", "apply", "diff"} {
				if out, err := tryKubectl(t, manifest.String(), "-n", ns, command, "--server-side="+onServer, "-f-"); err != nil {
					t.Errorf("%s, %s, server-side %s: %v\n%s", mode, command, onServer, err, out)
				}
			}
		}

		// An update gets back only our own additions, whatever the annotation says.
		patch := func(name, text string) error {
			p, err := kube.CoreV1().Pods(ns).Patch(t.Context(), name, types.MergePatchType, []byte(text), metav1.PatchOptions{})
			if err == nil && name == "older" && (p.Spec.NodeSelector != nil || p.Spec.Affinity != nil ||
				p.Spec.RuntimeClassName != nil || strings.Contains(toJSON(t, p.Spec.Tolerations), "nomad")) {
				t.Errorf("%s: a pod from before the label has got %s", mode, toJSON(t, p.Spec))
			}
			return err
		}
		must(t, patch("older", `{"metadata": {"annotations": {"nomad-kubelet.io/added": `+toJSON(t, `{"nodeSelector": ["type"],
			"tolerations": [{"key": "nomad"}], "virtualNodes": [["nomad"]], "runtimeClassName": true}`)+"}}}"))
		must(t, patch("older", `{"spec": {"tolerations": [{"operator": "Exists", "key": "more"},
			{"key": "spot", "operator": "Exists", "effect": "NoSchedule"}]}}`))
		for name, spec := range map[string]string{
			"older": `{"tolerations": []}`, "p1-true": `{"tolerations": []}`, "p0-true": `{"nodeSelector": null}`,
			"p2-true": `{"nodeSelector": {"type": "other"}}`, "p3-true": `{"runtimeClassName": "nomad-mock"}`,
		} {
			if err := patch(name, `{"spec": `+spec+"}"); !strings.Contains(fmt.Sprint(err), "Forbidden") {
				t.Errorf("%s: %s of %s: got %v, want the API server's refusal", mode, spec, name, err)
			}
		}
	}
}

// A manifest with its own node selector lacks the label that its RuntimeClass adds.
func TestLabelOfRuntimeAppliedAgain(t *testing.T) {
	t.Parallel()
	ns, p := namespace(t, kube), pod("p", "true", sandboxed)
	p.APIVersion, p.Kind, p.Spec.SchedulerName = "v1", "Pod", "none"
	for range 2 {
		if out, err := tryKubectl(t, toJSON(t, p), "-n", ns, "apply", "--server-side", "-f-"); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
}
