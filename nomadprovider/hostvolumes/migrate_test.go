package hostvolumes

import (
	"errors"
	"reflect"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// TestNodePerClient in test/e2e migrates a real volume. A real API server does not fail between two given requests.
func TestMigrationContinuesAfterTheVolumeIsDeleted(t *testing.T) {
	old := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: "pvc-1", UID: "old", Finalizers: []string{"example.com/keep"}},
		Spec: corev1.PersistentVolumeSpec{
			ClaimRef: &corev1.ObjectReference{Namespace: "shop", Name: "data", UID: "claim"},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: translate.CSIDriverHostVolume, VolumeHandle: "pvc-1",
				VolumeAttributes: map[string]string{translate.AttributeClient: "a"},
			}},
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{
				NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{{
					Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{"nomad"},
				}}}},
			}},
		},
	}
	kube, down := fake.NewClientset(old), true
	kube.PrependReactor("create", "persistentvolumes", func(a k8stesting.Action) (bool, runtime.Object, error) {
		name := a.(k8stesting.CreateAction).GetObject().(metav1.Object).GetName()
		return down && name == old.Name, nil, errors.New("down")
	})
	o := Options{Kube: kube, Nodes: []Node{{Name: "nomad"}}, Log: hclog.NewNullLogger()}
	if err := migrateAll(t.Context(), o); err == nil {
		t.Fatal("the first attempt has not failed")
	}
	down = false
	if err := migrateAll(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	list, err := kube.CoreV1().PersistentVolumes().List(t.Context(), metav1.ListOptions{})
	if err != nil || len(list.Items) != 1 {
		t.Fatalf("got %v (error: %v), want one volume", list, err)
	}
	required := old.Spec.NodeAffinity.Required
	required.NodeSelectorTerms = append(required.NodeSelectorTerms, clientTerm("a"))
	got := list.Items[0]
	if got.Name != old.Name || !reflect.DeepEqual(got.Spec, old.Spec) ||
		!reflect.DeepEqual(got.Finalizers, old.Finalizers) {
		t.Errorf("got %+v, want %+v", got, old)
	}
}
