package hostvolumes

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/feasible"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
)

func podWanting(name, client string, second int64) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "ns",
		Labels: map[string]string{"wants": client}, CreationTimestamp: metav1.NewTime(time.Unix(second, 0))}}
	p.Status.Phase = corev1.PodPending
	p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	return p
}

func poolWith(pods ...runtime.Object) (*provisioner, controller.ProvisionOptions) {
	n := Node{Name: "a",
		Clients: func() []Client { return []Client{{ID: "1", Name: "a", Ready: true}, {ID: "2", Name: "b", Ready: true}} },
		Feasible: func(_ context.Context, p *corev1.Pod, ids []string) ([]string, error) {
			if want := p.Labels["wants"]; want == "any" {
				return ids, nil
			} else if slices.Contains(ids, want) {
				return []string{want}, nil
			}
			return nil, feasible.ErrNone
		}}
	return &provisioner{Options{Kube: fake.NewClientset(pods...), Agents: clients{"1": nil, "2": nil},
		Log: hclog.NewNullLogger(), Nodes: []Node{n}}}, optionsFor("v", "a", nil, corev1.ReadWriteOnce)
}

// A claim that kept its Node would get any client as soon as the pod is deleted, and could not move to another pool.
func TestClaimOfUnsuitablePodIsRescheduled(t *testing.T) {
	p, o := poolWith(podWanting("mistyped", "nowhere", 1))
	if _, state, err := p.Provision(t.Context(), o); state != controller.ProvisioningReschedule {
		t.Errorf("got %s, %v", state, err)
	}
}

func TestClientSuitsSeveralPods(t *testing.T) {
	for _, newest := range []string{"nowhere", "any"} {
		p, o := poolWith(podWanting("db", "2", 1), podWanting("backup", newest, 2))
		if pv, _, err := p.Provision(t.Context(), o); err != nil {
			t.Errorf("the newest pod wants %s: %v", newest, err)
		} else if got := localpv.Client(pv); got != "2" {
			t.Errorf("the newest pod wants %s: client %s, want 2", newest, got)
		}
	}
}
