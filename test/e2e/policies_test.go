package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// This node does not enforce NetworkPolicies. A pod gets one event for each policy that selects it, and none for
// other policies.
func TestNetworkPolicyEvents(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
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
