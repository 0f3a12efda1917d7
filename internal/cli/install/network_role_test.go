package install

import (
	"slices"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
)

func TestUpgradeExtendsTheRole(t *testing.T) {
	kube := fake.NewClientset(&rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{Name: policyAccount.role}})
	n := &network{Clusters: &Clusters{kube: kube}}
	for _, want := range []int{1, 0} {
		var p Plan
		for _, a := range []serviceAccount{kubeProxyAccount, policyAccount} {
			if err := n.planRole(t.Context(), &p, a); err != nil {
				t.Fatal(err)
			}
		}
		if len(p) != want {
			t.Fatalf("got %d steps, want %d", len(p), want)
		}
		for _, s := range p {
			if err := s.apply(); err != nil {
				t.Fatal(err)
			}
		}
	}
	role, err := kube.RbacV1().ClusterRoles().Get(t.Context(), policyAccount.role, metav1.GetOptions{})
	if err != nil || !slices.Contains(role.Rules[0].Resources, "services") {
		t.Errorf("got %v and the error %v", role, err)
	}
}
