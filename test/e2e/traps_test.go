package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The webhooks have no rules, and the CustomResourceDefinition is not served, so that nothing calls them.
const trapObjects = `
apiVersion: v1
kind: List
items:
- {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: NS}, provisioner: disk.example.org,
   volumeBindingMode: WaitForFirstConsumer}
- apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingWebhookConfiguration
  metadata: {name: NS}
  webhooks: &hooks
  - {name: a.example.org, sideEffects: None, admissionReviewVersions: [v1],
     clientConfig: &hook {service: {namespace: NS, name: hook}}}
- {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: NS},
   webhooks: *hooks}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: traps.NS.example.org}
  spec:
    group: NS.example.org
    scope: Cluster
    names: {plural: traps, kind: Trap}
    versions: [{name: v1, served: false, storage: true, schema: {openAPIV3Schema: {type: object}}}]
    conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: *hook}}
- {apiVersion: v1, kind: Service, metadata: {name: hook}, spec: {selector: {app: a}, ports: [{port: 443}]}}
- {apiVersion: v1, kind: Service, metadata: {name: plain}, spec: {selector: {app: a}, ports: [{port: 443}]}}
- {apiVersion: v1, kind: Service, metadata: {name: local},
   spec: {type: NodePort, externalTrafficPolicy: Local, selector: {app: a}, ports: [{port: 80}]}}
- {apiVersion: v1, kind: Service, metadata: {name: empty},
   spec: {internalTrafficPolicy: Local, selector: {app: none}, ports: [{port: 80}]}}
`

func TestTrapsAreNamed(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	objects := strings.ReplaceAll(trapObjects, "NS", ns)
	defer func() { _, _ = tryKubectl(t, objects, "-n", ns, "delete", "--wait=false", "-f", "-") }()
	if out, err := tryKubectl(t, objects, "-n", ns, "create", "--validate=false", "-f", "-"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	claim := newClaim("data", "1Gi")
	claim.Spec.StorageClassName = &ns
	createClaim(t, ns, claim)
	create(t, kube, ns, pod("regular", idle, mountClaim("data"), func(p *corev1.Pod) {
		p.Spec.NodeSelector, p.Spec.Tolerations = nil, nil
	}))
	create(t, kube, ns, pod("waits", idle, mountClaim("data")))
	create(t, kube, ns, pod("serves", idle, mock, func(p *corev1.Pod) { p.Labels = map[string]string{"app": "a"} }))

	want := []string{"APIServerCallsNomad hook", "ForeignStorageClass waits", "LocalTrafficPolicy local"}
	eventually(t, 40*time.Second, "the events name the traps", func() error {
		list, err := kube.CoreV1().Events(ns).List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		var got []string
		for _, e := range list.Items {
			if slices.ContainsFunc(want, func(w string) bool { return strings.HasPrefix(w, e.Reason+" ") }) {
				got = append(got, e.Reason+" "+e.InvolvedObject.Name)
			}
		}
		if slices.Sort(got); !slices.Equal(slices.Compact(got), want) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
	out, _ := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad-kubelet"),
		"doctor", "--config", cluster.ConfigFile(), "--output=json").Output()
	for text, want := range map[string]bool{
		"Pod NS/waits": true, "disk.example.org": true, "Service NS/local": true, "mutating webhook NS": true,
		"validating webhook NS": true, "conversion webhook of traps.NS": true,
		"NS/regular": false, "NS/plain": false, "NS/empty": false,
	} {
		if strings.Contains(string(out), strings.ReplaceAll(text, "NS", ns)) != want {
			t.Fatalf("doctor names %q: %t, want %t\n%s", text, !want, want, out)
		}
	}
}

// Each controller keeps its one rejected pod.
func TestRejectedWorkloads(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	spec := pod("p", idle, restart(corev1.RestartPolicyAlways)).Spec
	spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
	for kind, version := range map[string]string{
		"Deployment": "apps/v1", "StatefulSet": "apps/v1", "ReplicationController": "v1",
	} {
		name := strings.ToLower(kind)
		selector := "{app: " + name + "}"
		if version != "v1" {
			selector = "{matchLabels: " + selector + "}"
		}
		object := fmt.Sprintf("apiVersion: %s\nkind: %s\nmetadata: {name: %s}\n"+
			"spec: {selector: %s, template: {metadata: {labels: {app: %[3]s}}, spec: %[5]s}}",
			version, kind, name, selector, toJSON(t, spec))
		if out, err := tryKubectl(t, object, "-n", ns, "create", "--validate=false", "-f", "-"); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	eventually(t, 30*time.Second, "three pods are rejected and pending", func() error {
		list, err := kube.CoreV1().Pods(ns).List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		if len(list.Items) != 3 {
			return fmt.Errorf("got %d pods", len(list.Items))
		}
		for _, p := range list.Items {
			w := status(&p, "c").State.Waiting
			if p.Status.Phase != corev1.PodPending || w == nil || w.Reason != "UnsupportedByNomad" {
				return fmt.Errorf("got %s", describe(&p))
			}
			if _, err := findEvent(t, kube, &p, "UnsupportedByNomad", "privileged"); err != nil {
				return err
			}
		}
		return nil
	})
}
