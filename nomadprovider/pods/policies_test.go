package pods

import (
	"context"
	"testing"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
)

// After a relist, a pod that was recreated with the same name looks like an update. The new pod needs a check.
func TestPoliciesOfRecreatedPod(t *testing.T) {
	r := newFixture(t)
	policy := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "everything"}}
	if err := r.Caches.Networking().V1().NetworkPolicies().Informer().GetIndexer().Add(policy); err != nil {
		t.Fatal(err)
	}
	old := r.pod(nil)
	recreated := old.DeepCopy()
	recreated.UID = "new"
	r.cachePod(recreated)
	r.podUpdated(old, recreated)
	go r.policies.Run(t.Context())
	warned := func(ctx context.Context) (bool, error) {
		list, err := r.kube.CoreV1().Events("ns").List(ctx, metav1.ListOptions{})
		return err == nil && len(list.Items) == 1 && list.Items[0].InvolvedObject.UID == "new", err
	}
	if err := wait.PollUntilContextTimeout(t.Context(), time.Millisecond, 10*time.Second, true, warned); err != nil {
		t.Error("the new pod got no event:", err)
	}
}
