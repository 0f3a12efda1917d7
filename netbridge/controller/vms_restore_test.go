package controller

import (
	"context"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// A restore of etcd brings back the VMs' claim of a block, in which a client has its pods by now. Nomad knows that.
func (l *vmLab) restoredBlock() {
	l.add("a1", "")
	a := l.address("a1")
	block := netip.PrefixFrom(a, l.settings.BlockBits).Masked()
	all, err := l.registry.VMAddresses(l.Context(), func(_ context.Context, p netip.Prefix) (fabric.ID, error) {
		if p == block {
			return "nomad/a", nil
		}
		return "", nil
	})
	l.must(nil, err)
	if kept, err := all.Put(l.Context(), a, l.records()[a]); kept || err != nil {
		l.Errorf("the VM keeps %s, although Nomad says that a client has %s (error %v)", a, block, err)
	}

	all, err = l.registry.VMAddresses(l.Context(), func(context.Context, netip.Prefix) (fabric.ID, error) {
		return "", context.DeadlineExceeded
	})
	l.must(nil, err)
	if kept, err := all.Put(l.Context(), a, l.records()[a]); !kept || err != nil {
		l.Errorf("the VM loses %s while Nomad does not answer (error %v)", a, err)
	}
}

// With Consul, the records outlast a restore of etcd. Since the backup, b1 has got the address that a1 has released.
func (l *vmLab) restoredAddress() {
	l.add("a1", "10.77.0.2")
	l.add("b1", "10.77.0.6")
	all, err := l.registry.VMAddresses(l.Context(), l.clientWith)
	l.must(nil, err)
	l.cluster, err = clusterMark(l.Context(), l.kube)
	l.must(nil, err)
	l.must(all.Put(l.Context(), netip.MustParseAddr("10.77.0.2"), l.recordOf(l.get("b1"), vmaddress.User{})))
	if a, b := l.address("a1"), l.address("b1"); a.String() != "10.77.0.2" || b.String() != "10.77.0.6" {
		l.Errorf("the volumes have %s and %s, want those of the backup", a, b)
	}
}

// A second cluster of the pod network gets a copy of the PersistentVolumes, as in "Try a restore" of recovery.md.
func (l *vmLab) trialRestore() {
	l.add("a1", "")
	a := l.address("a1")
	l.must(nil, podaddress.Route(l.Context(), l.kube, l.get("a1"), a, vmaddress.User{Client: "old", Allocation: "1", Created: 1}))
	backup := l.get("a1")
	now := vmaddress.User{Client: "new", Allocation: "2", Created: 2}
	l.must(nil, podaddress.Route(l.Context(), l.kube, l.get("a1"), a, now))
	l.address("a1")

	trial := l.vmAssigner
	trial.kube, trial.cluster = fake.NewClientset(backup), l.cluster+2
	l.must(nil, trial.pass(l.Context(), []*corev1.PersistentVolume{backup}))
	if got := l.records()[a]; got.User != now || got.Cluster != l.cluster {
		l.Errorf("the copy has taken the route of the running VM: %+v", got)
	}
	l.must(nil, trial.kube.CoreV1().PersistentVolumes().Delete(l.Context(), "a1", metav1.DeleteOptions{}))
	l.must(nil, trial.pass(l.Context(), nil))
	if _, ok := l.records()[a]; !ok {
		l.Error("the deletion of the copy has released the address of the running VM")
	}

	// The first cluster's VM has stopped, and the second cluster starts it.
	later := vmaddress.User{Client: "new", Allocation: "3", Created: 3}
	backup.Annotations[vmaddress.UsedBy] = later.String()
	l.must(nil, trial.pass(l.Context(), []*corev1.PersistentVolume{backup}))
	l.must(nil, l.pass(l.Context(), l.list()))
	if got := l.records()[a]; got.User != later || vmaddress.Of(l.get("a1")).Address != a {
		l.Errorf("the later VM has not got the route, or the first volume has lost its address: %+v", got)
	}
}

// The VM of a3 was refused, and runs without the annotation since. Its owner then does what the message says for a4.
func (l *vmLab) abandonedRequest() {
	for _, name := range []string{"a1", "a2", "a3"} {
		l.add(name, "")
	}
	l.refused("a3", "delete the root volume of another VM")
	l.add("a4", "")
	l.refused("a4", "delete the root volume of another VM")
	l.remove("a1")
	for range 3 { // only the pod of a4 still asks
		l.must(podaddress.Ask(l.Context(), l.kube, l.get("a4")))
		l.must(nil, l.pass(l.Context(), l.list()))
	}
	if got := vmaddress.Of(l.get("a4")); !got.Address.IsValid() {
		l.Errorf("a3, for which no pod asks, has %s, and a4 has: %s", vmaddress.Of(l.get("a3")).Address, got.Refused)
	}
}
