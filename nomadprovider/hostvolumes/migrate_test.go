package hostvolumes

import (
	"errors"
	"reflect"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func poolVolume() *corev1.PersistentVolume {
	return &corev1.PersistentVolume{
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
}

// TestNodePerClient in test/e2e migrates a real volume. A real API server does not fail between two given requests.
func TestMigrationContinuesAfterTheVolumeIsDeleted(t *testing.T) {
	old := poolVolume()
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
	required.NodeSelectorTerms = append(required.NodeSelectorTerms, localpv.ClientTerm("a"))
	got := list.Items[0]
	if got.Name != old.Name || !reflect.DeepEqual(got.Spec, old.Spec) ||
		!reflect.DeepEqual(got.Finalizers, old.Finalizers) {
		t.Errorf("got %+v, want %+v", got, old)
	}
}

// An administrator sets Retain just before the deletion, and the leader fails just after it.
func TestMigrationKeepsALateChange(t *testing.T) {
	old := poolVolume()
	old.ResourceVersion, old.Spec.PersistentVolumeReclaimPolicy = "1", corev1.PersistentVolumeReclaimDelete
	kube, down := fake.NewClientset(old), true
	kube.PrependReactor("delete", "persistentvolumes", func(a k8stesting.Action) (bool, runtime.Object, error) {
		want := a.(k8stesting.DeleteAction).GetDeleteOptions().Preconditions
		if want == nil || !down {
			return false, nil, nil
		}
		old.ResourceVersion, old.Spec.PersistentVolumeReclaimPolicy = "2", corev1.PersistentVolumeReclaimRetain
		err := kube.Tracker().Update(a.GetResource(), old, "")
		if want.ResourceVersion != nil && *want.ResourceVersion == "1" {
			err = apierrors.NewConflict(a.GetResource().GroupResource(), old.Name, err)
		}
		return err != nil, nil, err
	})
	kube.PrependReactor("create", "persistentvolumes", func(k8stesting.Action) (bool, runtime.Object, error) {
		return down && old.ResourceVersion != "1", nil, errors.New("down")
	})
	o := Options{Kube: kube, Nodes: []Node{{Name: "nomad"}}, Log: hclog.NewNullLogger()}
	for _, down = range []bool{true, false} {
		if err := migrateAll(t.Context(), o); (err != nil) != down {
			t.Fatalf("down is %t, and the error is %v", down, err)
		}
	}
	got, err := kube.CoreV1().PersistentVolumes().Get(t.Context(), old.Name, metav1.GetOptions{})
	if err != nil || got.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain ||
		needsClientTerm(got, o.Nodes) {
		t.Errorf("got %+v (error: %v), want a migrated volume with Retain", got, err)
	}
}
