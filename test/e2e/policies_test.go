package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// This node does not enforce NetworkPolicies. If its namespace accepts that, a pod gets one event for each policy that
// selects it, and none for other policies.
func TestNetworkPolicyEvents(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	kubectl(t, "label", "namespace", ns, "nomad-kubelet.io/network-policies=ignore")
	createPolicy := func(name string, labels map[string]string) {
		np := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Name: name}}
		np.Spec.PodSelector.MatchLabels = labels
		if _, err := kube.NetworkingV1().NetworkPolicies(ns).Create(t.Context(), np, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	var p *corev1.Pod
	eventsFor := func(policies ...string) func() error {
		return func() error {
			list, err := kube.CoreV1().Events(ns).List(t.Context(), metav1.ListOptions{
				FieldSelector: "reason=NetworkPolicyNotEnforced,involvedObject.uid=" + string(p.UID),
			})
			if err != nil {
				return err
			}
			var messages []string
			for _, e := range list.Items {
				messages = append(messages, e.Message)
			}
			for _, name := range policies {
				if !strings.Contains(strings.Join(messages, "\n"), "NetworkPolicy "+name+" selects the pod") ||
					len(messages) != len(policies) {
					return fmt.Errorf("got events %q, want one for each of %v", messages, policies)
				}
			}
			return nil
		}
	}
	createPolicy("others", map[string]string{"app": "other"})
	createPolicy("before", nil)
	p = create(t, kube, ns, pod("p", "", mock, restart(corev1.RestartPolicyAlways)))
	p = await(t, kube, p, 30*time.Second, "ready", ready)
	eventually(t, 20*time.Second, "the policy from before the pod has an event", eventsFor("before"))
	createPolicy("later", map[string]string{})
	eventually(t, 20*time.Second, "both policies have an event", eventsFor("before", "later"))
}

// The namespace has no label, so the webhook sees none of these pods. The CRDs come after the leader's start.
func TestUnenforcedPolicies(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	apply := func(manifest string) {
		t.Helper()
		eventually(t, 30*time.Second, "the object is created", func() error {
			if out, err := tryKubectl(t, manifest, "-n", ns, "apply", "-f-"); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	start := func(name, app string, owners ...metav1.OwnerReference) *corev1.Pod {
		p := pod(name, "", mock, restart(corev1.RestartPolicyAlways))
		p.Labels, p.OwnerReferences = map[string]string{"unenforced": app}, owners
		return create(t, kube, ns, p)
	}
	awaitFailure := func(p *corev1.Pod, reason, policy string) {
		t.Helper()
		await(t, kube, p, time.Minute, "failed for "+policy, func(p *corev1.Pod) bool {
			return p.Status.Phase == corev1.PodFailed && p.Status.Reason == reason && strings.Contains(p.Status.Message, policy)
		})
	}
	const admin, subject = "policy.networking.k8s.io", "subject: {pods: {namespaceSelector: {}, podSelector: %s}}"
	kinds := []struct{ app, group, version, kind, spec string }{
		{"np", "networking.k8s.io", "v1", "NetworkPolicy", "podSelector: %s"},
		{"anp", admin, "v1alpha1", "AdminNetworkPolicy", subject},
		{"banp", admin, "v1alpha1", "BaselineAdminNetworkPolicy", subject},
		{"cnp", admin, "v1alpha2", "ClusterNetworkPolicy", subject},
	}
	free := await(t, kube, start("free", "none"), 30*time.Second, "ready", ready)
	var earlier []*corev1.Pod
	for _, k := range kinds {
		earlier = append(earlier, await(t, kube, start("before-"+k.app, k.app), 30*time.Second, "ready", ready))
		if plural := strings.TrimSuffix(strings.ToLower(k.kind), "y") + "ies"; k.group == admin {
			apply(fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
metadata: {name: %s.%s, annotations: {api-approved.kubernetes.io: "unapproved, for a test"}},
spec: {group: %[2]s, scope: Cluster, names: {kind: %s, plural: %[1]s}, versions: [{name: %[4]s, served: true, storage: true,
  schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`, plural, admin, k.kind, k.version))
			defer kubectl(t, "delete", "crd", plural+"."+admin)
		}
		apply(fmt.Sprintf("{apiVersion: %s/%s, kind: %s, metadata: {name: deny}, spec: {"+k.spec+"}}",
			k.group, k.version, k.kind, "{matchLabels: {unenforced: "+k.app+"}}"))
		awaitFailure(start("after-"+k.app, k.app), "NetworkPolicyUnsupported", k.kind+" deny")
	}
	for i, p := range earlier {
		awaitFailure(p, "NetworkPolicyLost", kinds[i].kind+" deny")
	}

	// A pod that would be replaced at once waits, and starts when its namespace accepts the loss.
	owned := start("owned", "anp", metav1.OwnerReference{APIVersion: "v1", Kind: "Pod", Name: free.Name, UID: free.UID})
	await(t, kube, owned, 30*time.Second, "refused", func(p *corev1.Pod) bool {
		return slices.ContainsFunc(p.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
			return s.State.Waiting != nil && s.State.Waiting.Reason == "NetworkPolicyUnsupported"
		})
	})
	out, err := tryKubectl(t, `{apiVersion: v1, kind: Pod, metadata: {name: vm, labels: {nomad-kubelet.io/vm: a, unenforced: cnp}},
spec: {containers: [{name: c, image: i}]}}`, "-n", ns, "create", "--dry-run=server", "-f-")
	if err == nil || !strings.Contains(out, "ClusterNetworkPolicy deny") {
		t.Errorf("the dry run of vm create: got %q and the error %v", out, err)
	}
	kubectl(t, "label", "namespace", ns, "nomad-kubelet.io/network-policies=ignore")
	for _, p := range []*corev1.Pod{owned, free} {
		await(t, kube, p, 30*time.Second, "ready", ready)
	}
}
