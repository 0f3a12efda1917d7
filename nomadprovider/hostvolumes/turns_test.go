package hostvolumes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// steppedAgent reports each request, and then takes a moment. The first request for a volume of the shop fails.
type steppedAgent struct {
	requests chan string
	failed   sync.Map
}

func (a *steppedAgent) MakeVolume(ctx context.Context, _, name string) error {
	select {
	case a.requests <- name:
	case <-ctx.Done():
	}
	time.Sleep(20 * time.Millisecond)
	if _, before := a.failed.LoadOrStore(name, true); !before && name == "pvc-shop-0" {
		return errors.New("unreachable")
	}
	return nil
}

func (a *steppedAgent) DeleteVolume(ctx context.Context, client, name string) error {
	return a.MakeVolume(ctx, client, name)
}

// This runs the real library, on whose way of taking and repeating work the turns depend.
func TestNamespacesTakeTurns(t *testing.T) {
	const flood, provisioner = 30, translate.CSIDriverHostVolume
	class := &storagev1.StorageClass{Provisioner: provisioner}
	class.Name = "class"
	for kind, object := range map[string]func(namespace, uid string) runtime.Object{
		"claims": func(namespace, uid string) runtime.Object {
			c := claimOf(corev1.ReadWriteOnce)
			c.Namespace, c.Name, c.UID, c.Spec.StorageClassName = namespace, uid, types.UID(uid), &class.Name
			c.Annotations = map[string]string{"volume.kubernetes.io/storage-provisioner": provisioner}
			return c
		},
		"released volumes": func(namespace, uid string) runtime.Object {
			pv := localpv.Note("pvc-"+uid, "pv.kubernetes.io/provisioned-by", []byte(provisioner))
			pv.Spec.ClaimRef.Namespace, pv.Status.Phase = namespace, corev1.VolumeReleased
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
			pv.Spec.CSI.VolumeAttributes = map[string]string{translate.AttributeClient: "1"}
			return pv
		},
	} {
		t.Run(kind, func(t *testing.T) {
			kube, agent := fake.NewClientset(class), &steppedAgent{requests: make(chan string)}
			add := func(namespace string, i int) {
				if err := kube.Tracker().Add(object(namespace, fmt.Sprint(namespace, "-", i))); err != nil {
					t.Fatal(err)
				}
			}
			for i := range flood {
				add("flood", i)
			}
			add("shop", 0)
			go Run(t.Context(), Options{Kube: kube, Agents: agent, Log: hclog.NewNullLogger(), Nodes: []Node{
				{Name: "n", Clients: func() []Client { return []Client{{ID: "1", Ready: true}} }},
			}})
			var order []string
			count := map[string]int{}
			for len(count) <= flood || count["pvc-shop-0"] < 2 {
				select {
				case name := <-agent.requests:
					order = append(order, name)
					count[name]++
				case <-time.After(time.Minute):
					t.Fatalf("got only %q", order)
				}
			}
			if slices.Index(order, "pvc-shop-0") > flood/3 {
				t.Errorf("got the order %q", order)
			}
		})
	}
}
