//go:build linux

package volumeops

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var snapshotClaims = corev1.SchemeGroupVersion.WithResource("persistentvolumeclaims")

// serveSnapshots makes the current leader follow the claims.
func (w *world) serveSnapshots() {
	kube := &fake.Clientset{}
	kube.AddReactor("*", "*", k8stesting.ObjectReaction(w.objects))
	kube.AddWatchReactor("*", func(k8stesting.Action) (bool, watch.Interface, error) {
		events, err := w.objects.Watch(snapshotClaims, "")
		return true, events, err
	})
	informer := coreinformers.NewPersistentVolumeClaimInformer(kube, "", 0, nil)
	ServeVMOrders(w.leader, informer)
	go informer.RunWithContext(w.leader.term)
	time.Sleep(time.Minute)
}

// changeData changes the claim data, and returns it.
func (w *world) changeData(change func(*corev1.PersistentVolumeClaim)) *corev1.PersistentVolumeClaim {
	claim := w.claim("data")
	change(claim)
	w.must(w.objects.Update(snapshotClaims, claim, "n"))
	return claim
}

// snapshotClaim returns the claim for the snapshot s of the claim data. It does not exist yet.
func (w *world) snapshotClaim() *corev1.PersistentVolumeClaim {
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "local"}, Provisioner: w.leader.Site.Provisioner()}
	w.must(w.objects.Add(class))
	source := w.changeData(func(c *corev1.PersistentVolumeClaim) { c.Spec.StorageClassName = &class.Name })
	claim := vmsnapshot.Snapshot{Name: "s", Sources: []string{source.Name}}.Claim(source)
	claim.UID = "snapshot"
	return claim
}

// addSnapshot adds the complete snapshot s of the claim data.
func (w *world) addSnapshot() {
	claim := w.snapshotClaim()
	claim.Spec.VolumeName, claim.Status.Phase = handleOf(claim), corev1.ClaimBound
	pv := localpv.Note(handleOf(claim), "unused", nil)
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "n", Name: claim.Name, UID: claim.UID}
	pv.Spec.CSI.VolumeAttributes, pv.ManagedFields = map[string]string{translate.AttributeClient: "a"}, madeByUs()
	w.must(w.objects.Add(claim), w.objects.Add(pv), os.Mkdir(w.path("a", handleOf(claim)), 0o700),
		os.WriteFile(w.path("a", handleOf(claim), "writes"), []byte("snapshot"), 0o600))
}

func (w *world) order() vmorder.Order { return vmorder.Of(w.claim("data")) }

func (w *world) claim(name string) *corev1.PersistentVolumeClaim {
	x, err := w.objects.Get(snapshotClaims, "n", name)
	if err != nil {
		w.t.Fatal(err)
	}
	return x.(*corev1.PersistentVolumeClaim)
}

// answer takes a turn of the command, and gives the leader time for its own.
func (w *world) answer(o vmorder.Order, state vmorder.State) vmorder.Order {
	kube := &fake.Clientset{}
	kube.AddReactor("*", "*", k8stesting.ObjectReaction(w.objects))
	_, err := vmorder.Update(w.t.Context(), kube.CoreV1().PersistentVolumeClaims("n"), w.claim("data"),
		func(now *vmorder.Order, _ *corev1.PersistentVolumeClaim) error {
			if now.ID != o.ID {
				*now = o
			}
			if now.Renew(); !now.State.Final() {
				now.State = state
			}
			return nil
		})
	w.must(err)
	time.Sleep(5 * time.Second)
	return w.order()
}

var commandTurns = []vmorder.State{vmorder.Placed, vmorder.Started, vmorder.Confirmed}

// command places an order for the snapshot s, and is killed after one of its turns.
func (w *world) command(kind vmorder.Kind, last vmorder.State) {
	o := vmorder.New(kind, "s")
	for _, state := range commandTurns {
		if w.answer(o, state); state == last {
			return
		}
	}
}

func (w *world) wantResult(state vmorder.State, message string) {
	w.t.Helper()
	time.Sleep(time.Hour)
	if o := w.order(); o.State != state || !strings.Contains(o.Message, message) || o.Moment.IsZero() != (state == vmorder.Failed) {
		w.t.Errorf("got the state %s at %s with the message %q, want %s with %q", o.State, o.Moment, o.Message, state, message)
	}
}

func (w *world) wantNoVolume(claim *corev1.PersistentVolumeClaim) {
	w.t.Helper()
	if _, err := os.Stat(w.path("a", handleOf(claim))); !errors.Is(err, fs.ErrNotExist) {
		w.t.Errorf("looking for the volume of the failed snapshot: got %v, want no such file", err)
	}
}

func (w *world) replaceLeader() {
	w.locked(func() { w.restart("leader") })
	w.serveSnapshots()
}

// No quota counts a volume that is left after a failure.
func TestFailedSnapshotLeavesNoVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		synctest.Wait() // the fake reads its reactors without a lock, and a new leader calls it at once
		w.leader.Kube.(*fake.Clientset).PrependReactor("update", "persistentvolumeclaims",
			func(a k8stesting.Action) (bool, runtime.Object, error) {
				return a.(k8stesting.UpdateAction).GetObject().(metav1.Object).GetName() != "data", nil, errRefused
			})
		claim := w.snapshotClaim()
		w.serveSnapshots()
		w.must(w.objects.Add(claim))
		w.command(vmorder.Snapshot, vmorder.Confirmed)
		w.must(w.objects.Delete(snapshotClaims, "n", claim.Name))
		w.wantResult(vmorder.Failed, errRefused.Error())
		w.wantNoVolume(claim)
	})
}

// The snapshot of a killed command is never taken, whenever a leader finds its order.
func TestSnapshotOfKilledCommand(t *testing.T) {
	for _, last := range []vmorder.State{vmorder.Placed, vmorder.Started} {
		for _, leader := range []string{"running", "late", "replaced"} {
			t.Run(string(last)+" "+leader, func(t *testing.T) {
				inWorld(t, func(w *world) {
					claim := w.snapshotClaim()
					if w.must(w.objects.Add(claim)); leader != "late" {
						w.serveSnapshots()
					}
					w.command(vmorder.Snapshot, last)
					if _, err := os.Stat(w.path("a", handleOf(claim))); (err == nil) != (last == vmorder.Started && leader != "late") {
						t.Errorf("looking for the copy before the deadline: %v", err)
					}
					if leader != "running" {
						w.replaceLeader()
					}
					w.wantResult(vmorder.Failed, "")
					if w.wantNoVolume(claim); isTaken(w.claim(claim.Name)) {
						t.Error("the claim is given to the provisioner")
					}
				})
			})
		}
	}
}

// The moment is that of the copy, and the next leader completes the order.
func TestConfirmedSnapshotOutlastsLeader(t *testing.T) {
	inWorld(t, func(w *world) {
		claim := w.snapshotClaim()
		w.must(w.objects.Add(claim))
		w.serveSnapshots()
		o := w.answer(vmorder.New(vmorder.Snapshot, "s"), vmorder.Placed)
		copied := time.Now()
		w.answer(o, vmorder.Started)
		w.locked(func() { w.kill["leader"]() })
		w.answer(o, vmorder.Confirmed)
		w.replaceLeader()
		claim = w.claim(claim.Name)
		taken, _ := time.Parse(time.RFC3339Nano, claim.Annotations[vmsnapshot.Taken])
		if taken.Sub(copied).Abs() > time.Second {
			t.Errorf("the claim names the moment %s, want %s", taken, copied)
		}
		claim.Spec.VolumeName, claim.Status.Phase = handleOf(claim), corev1.ClaimBound
		w.must(w.objects.Update(snapshotClaims, claim, "n"))
		if w.wantResult(vmorder.Done, ""); !w.order().Moment.Equal(taken) {
			t.Errorf("the order names the moment %s, want %s", w.order().Moment, taken)
		}
	})
}

func TestClaimsWithoutOrderCostNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		claim := w.snapshotClaim()
		w.serveSnapshots()
		requests := 0
		w.locked(func() { w.onStep = func() error { requests++; return nil } })
		time.Sleep(time.Hour)
		var idle int
		w.locked(func() { idle, requests = requests, 0 })
		w.must(w.objects.Add(claim))
		time.Sleep(time.Hour)
		if w.locked(func() { idle -= requests }); idle < -1 { // a periodic one can fall on either side
			t.Errorf("the claim has caused %d requests", -idle)
		}
		w.wantNoVolume(claim)
	})
}

// The first format names the source of a snapshot only by its name.
func TestSnapshotGetsUIDOfSource(t *testing.T) {
	for want, age := range map[types.UID]time.Duration{"data": time.Hour, "deleted": -time.Hour} {
		inWorld(t, func(w *world) {
			w.addSnapshot()
			w.changeData(func(c *corev1.PersistentVolumeClaim) { c.CreationTimestamp = metav1.NewTime(time.Now().Add(-age)) })
			old := w.claim("data.s")
			old.CreationTimestamp, old.Annotations = metav1.Now(), map[string]string{vmsnapshot.Sources: "data"}
			w.must(w.objects.Update(snapshotClaims, old, "n"))
			w.replaceLeader()
			if got := w.claim("data.s").Annotations[vmsnapshot.SourceUID]; types.UID(got) != want {
				t.Errorf("got the source %q, want %q", got, want)
			}
			if w.command(vmorder.Restore, vmorder.Confirmed); age > 0 {
				w.wantData("snapshot")
			} else {
				w.wantResult(vmorder.Failed, "is no snapshot of the VM")
				w.wantData("")
			}
		})
	}
}
