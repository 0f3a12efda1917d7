package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/slipcases"
)

// kubectl refuses and warns like translate, also in a namespace without the webhook. Events have them, too.
func TestSlips(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	create(t, kube, ns, pod("p", idle, mock, restored, func(p *corev1.Pod) {
		p.Annotations = map[string]string{"vm-root-volume": "root", "nomad-kubelet.io/constraint": "a"}
	}))
	claim := newClaim("data", "1Gi")
	claim.Labels = map[string]string{"run": "never"}
	createClaim(t, ns, claim)
	kubectl(t, "-n", ns, "create", "service", "clusterip", "web", "--tcp=80")
	kubectl(t, "-n", ns, "annotate", "service", "web", "consul-export=true")
	const writeRun = "has no effect: write nomad-kubelet.io/run"
	if out, err := tryKubectl(t, "", "label", "namespace", ns, "run=sandbox"); err != nil || !strings.Contains(out, writeRun) {
		t.Errorf("kubectl label: %v: %s", err, out)
	}

	apply := func(manifest string) (string, error) {
		return tryKubectl(t, manifest, "-n", ns, "apply", "--server-side", "--dry-run=server", "--validate=false", "-f", "-")
	}
	for _, c := range slipcases.All() {
		if out, err := apply(c.Manifest); (err != nil) != c.Refused() || !slices.Equal(slipcases.WarningsIn(out), c.Warnings) {
			t.Errorf("%s\ngot %v: %s", c.Manifest, err, out)
		}
	}
	const controller = "--as=system:serviceaccount:kube-system:replicaset-controller"
	if out, err := tryKubectl(t, slipcases.All()[0].Manifest, "-n", ns, controller, "create", "--dry-run=server",
		"--validate=false", "-f", "-"); err != nil || strings.Contains(out, "Warning") {
		t.Errorf("the policy has judged the request of a controller: %v: %s", err, out)
	}
	// The most expensive objects stay within the limits of CEL, beyond which nothing is found.
	for count, want := range map[int]string{16: "did you mean", 500: "use a name from"} {
		manifest := "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: many\n  annotations:\n"
		for i := range count {
			manifest += fmt.Sprintf("    nomad-kubelet.io/%.60s%d: a\n", strings.Repeat("vm-user-data-from", 4), i)
		}
		if out, err := apply(manifest); err == nil || !strings.Contains(out, want) {
			t.Errorf("%d long names: want %q, got %v: %s", count, want, err, out)
		}
	}
	// So does a pod with many long keys of others and many rules, before its one slip.
	var keys, terms strings.Builder
	for i := range 500 {
		key := fmt.Sprintf("nomad-kafka.%sexample.com/%s%d", strings.Repeat("region.", 32), strings.Repeat("a", 60), i)
		fmt.Fprintf(&keys, "%s: a, ", key)
		if i < 100 {
			fmt.Fprintf(&terms, "{labelSelector: {}, topologyKey: %s}, ", key)
		}
	}
	if out, err := apply(fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: many, annotations: {%s}}
spec:
  containers: [{name: c, image: a}]
  affinity:
    podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [%[2]s]}
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: [%[2]s{labelSelector: {}, topologyKey: nomd-kubelet.io/client}]
`, &keys, &terms)); err != nil || !strings.Contains(out, "write nomad-kubelet.io/client") {
		t.Errorf("a large pod: %v: %s", err, out)
	}

	for selector, want := range map[string]string{
		"MissingPrefix,involvedObject.kind=Pod":                   "write nomad-kubelet.io/vm-root-volume",
		"MissingPrefix,involvedObject.kind=PersistentVolumeClaim": writeRun,
		"MissingPrefix,involvedObject.kind=Namespace":             writeRun,
		"MissingPrefix,involvedObject.kind=Service":               "write nomad-kubelet.io/consul-export",
		"IgnoredName,involvedObject.kind=Pod":                     "did you mean nomad-kubelet.io/constraints?",
	} {
		eventually(t, 40*time.Second, "the event "+selector, func() error {
			if out := kubectl(t, "-n", ns, "get", "events", "--field-selector=reason="+selector); !strings.Contains(out, want) {
				return fmt.Errorf("got %q", out)
			}
			return nil
		})
	}
}

// restored lets a pod have names without an effect, like one from a backup.
func restored(p *corev1.Pod) {
	metav1.SetMetaDataLabel(&p.ObjectMeta, "velero.io/restore-name", "test")
}
