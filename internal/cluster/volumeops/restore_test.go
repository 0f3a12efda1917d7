//go:build linux

package volumeops

import (
	"context"
	"os"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// writeAsVM writes to the claim data and ends, unless the leader keeps pods out of it.
func (w *world) writeAsVM(text string) (ran bool) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{Volumes: []corev1.Volume{{Name: "root", VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"},
	}}}}}
	pod.Namespace, pod.Name, pod.UID = "n", "vm", "vm"
	v, err := w.leader.volume(w.t.Context(), types.NamespacedName{Namespace: "n", Name: "data"})
	if err != nil {
		w.t.Fatal(err)
	}
	h, _ := reservation.OfPod(pod, true, map[string]translate.Claim{"data": {Volume: &v.pv.Spec}})
	if len(h.Uses) == 0 {
		w.t.Fatal("the pod uses no volume")
	} else if w.leader.Ledger.Check(h).Wait {
		return false
	}
	w.must(os.WriteFile(w.path("a", "data", "writes"), []byte(text), 0o600))
	return true
}

func (w *world) wantData(want string) {
	w.t.Helper()
	if got, err := os.ReadFile(w.path("a", "data", "writes")); string(got) != want {
		w.t.Errorf("the claim has %q (%v), want %q", got, err, want)
	}
}

// After a restore that was given up, the command tells the user to start the VM.
func TestQueuedRestoreKeepsLaterWrites(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addSnapshot()
		w.serveSnapshots()
		var clones []func()
		ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
		defer cancel()
		for leave, err := w.leader.cloning.Acquire(ctx, "n", 1); err == nil; leave, err = w.leader.cloning.Acquire(ctx, "n", 1) {
			clones = append(clones, leave)
		}
		w.command(vmorder.Restore, vmorder.Confirmed)
		time.Sleep(time.Minute)
		ran := w.writeAsVM("later")
		for _, leave := range clones {
			leave()
		}
		if time.Sleep(time.Minute); ran {
			w.wantData("later")
		}
	})
}

// etcd can be restored to any time of an order.
func TestRestoreIsNotRepeatedAfterRestoreOfEtcd(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addSnapshot()
		w.serveSnapshots()
		w.command(vmorder.Restore, vmorder.Confirmed)
		w.wantResult(vmorder.Done, "")
		if w.wantData("snapshot"); !w.writeAsVM("later") {
			w.t.Fatal("the VM cannot start after the restore")
		}
		done := w.order()
		for _, done.State = range []vmorder.State{
			vmorder.Placed, vmorder.Accepted, vmorder.Started, vmorder.Prepared, vmorder.Confirmed,
		} {
			w.locked(func() { w.kill["leader"]() })
			w.changeData(func(c *corev1.PersistentVolumeClaim) { c.Annotations = nil })
			w.answer(done, done.State)
			w.replaceLeader()
			w.wantResult(vmorder.Failed, "")
			w.wantData("later")
		}
	})
}

// The command is killed while the guest shuts down. The next end of the VM's pod must not bring the restore.
func TestRestoreOfKilledCommand(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addSnapshot()
		w.serveSnapshots()
		if w.command(vmorder.Restore, vmorder.Started); w.order().State != vmorder.Prepared || w.writeAsVM("early") {
			t.Fatalf("a pod can start beside the order, which is %s", w.order().State)
		}
		o := w.order()
		if w.wantResult(vmorder.Failed, "the deadline has passed"); !w.writeAsVM("later") {
			t.Fatal("the VM cannot start after the deadline")
		}
		w.answer(o, vmorder.Confirmed) // the command had only been stopped
		w.wantResult(vmorder.Failed, "the deadline has passed")
		w.wantData("later")
	})
}

// A command that waits longer than the lease keeps its order.
func TestRenewedRestore(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addSnapshot()
		memory := w.claim("data.s")
		memory.Annotations[vmorder.StoppedAnnotation] = vmorder.Stopped{Suspended: true}.String()
		w.must(w.objects.Update(snapshotClaims, memory, "n"))
		w.serveSnapshots()
		w.command(vmorder.Restore, vmorder.Started)
		for range 100 {
			w.answer(w.order(), vmorder.Prepared)
		}
		w.answer(w.order(), vmorder.Confirmed)
		w.wantResult(vmorder.Done, "")
		if w.wantData("snapshot"); !vmorder.StoppedIn(w.claim("data")).Suspended {
			t.Error("the result does not say that the VM has a memory")
		}
	})
}
