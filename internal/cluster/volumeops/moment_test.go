//go:build linux

package volumeops

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumetar"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// countingVM gives the file "writes" the number of the moment. Package vm tests the real one.
type countingVM struct {
	mu      sync.Mutex
	moments int
	files   []*os.File
}

func (vm *countingVM) Lacks(string, int64) string { return "" }

func (vm *countingVM) Capture(
	_ context.Context, volumes []string, create func() (*os.File, error),
) (all []volumetar.Overlay, _ volumeapi.Moment, _ error) {
	vm.mu.Lock()
	defer vm.mu.Unlock()
	vm.moments++
	for range volumes {
		f, err := create()
		if err != nil {
			return nil, volumeapi.Moment{}, err
		}
		size, _ := fmt.Fprint(f, "moment ", vm.moments)
		like, _ := f.Stat()
		vm.files, all = append(vm.files, f), append(all, volumetar.Overlay{
			Hides: func(name string) bool { return name == "writes" },
			Files: []volumetar.File{{Path: "writes", Like: like, Content: volumetar.ContentOf(f, int64(size))}},
		})
	}
	return all, volumeapi.Moment{Unfrozen: "no agent"}, nil
}

func (vm *countingVM) openFiles() (n int) {
	vm.mu.Lock()
	defer vm.mu.Unlock()
	for _, f := range vm.files {
		if _, err := f.Stat(); err == nil {
			n++
		}
	}
	return n
}

// runVM gives both claims to a VM. stop ends it.
func (w *world) runVM() (vm *countingVM, stop func()) {
	vm = &countingVM{}
	h := reservation.Holder{UID: "vm", Namespace: "n", Name: "vm", VM: true, Client: "a", Allocation: "1"}
	var locks []func()
	for _, name := range claimNames {
		h.Uses = append(h.Uses, reservation.Use{Claim: name, Volume: name, Kind: reservation.Local})
		locks = append(locks, w.keepBusy(name))
	}
	w.must(w.objects.Add(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: "vm", UID: "vm"}}))
	w.leader.Ledger.Adopt(h)
	w.locked(func() { w.vm = vm })
	return vm, func() {
		w.leader.Ledger.Release("vm", "1")
		w.locked(func() { w.vm = nil })
		for _, release := range locks {
			release()
		}
	}
}

// beginExport returns when the first data has come.
func (w *world) beginExport(claims ...string) (conn *volumeapi.Conn, notes string, err error) {
	conn = w.beginRequest(volumeapi.Request{Verb: volumeapi.Export, Namespace: "n", Claims: claims})
	for m := (volumeapi.Message{}); err == nil && m.Archive == ""; m, err = conn.Next() {
		notes += m.Note
	}
	return conn, notes, err
}

func TestExportOfARunningVM(t *testing.T) {
	inWorld(t, func(w *world) {
		vm, stop := w.runVM()
		conn, notes, err := w.beginExport(claimNames...)
		if w.must(err); !strings.Contains(notes, "as after a power cut: no agent") {
			t.Errorf("got the notes %q", notes)
		}
		// The VM's next pod does not wait for the reader.
		stop()
		next := reservation.Holder{UID: "next", Namespace: "n", Uses: []reservation.Use{{Claim: "logs"}}}
		if verdict := w.leader.Ledger.Check(next); verdict.Wait {
			t.Error(verdict.Reason)
		}
		var archives bytes.Buffer
		_, err = conn.CopyTo(&archives)
		w.must(err)
		if time.Sleep(time.Second); strings.Count(archives.String(), "moment 1") != 2 || vm.openFiles() > 0 {
			t.Errorf("after %d moments, %d files are open", vm.moments, vm.openFiles())
		}
	})
}

func TestMomentGivesWay(t *testing.T) {
	for name, end := range map[string]func(*world, *volumeapi.Conn){
		"command": func(_ *world, conn *volumeapi.Conn) { conn.Close() },
		"leader":  func(w *world, _ *volumeapi.Conn) { w.locked(func() { w.restart("leader") }) },
		"no room": func(w *world, _ *volumeapi.Conn) { w.used.Store(1<<30 + 1) },
	} {
		inWorld(t, func(w *world) {
			vm, _ := w.runVM()
			conn, _, err := w.beginExport(claimNames...)
			w.must(err)
			end(w, conn)
			if time.Sleep(time.Second); vm.openFiles() > 0 {
				t.Errorf("%s: %d files are open", name, vm.openFiles())
			}
			if _, err := conn.Wait(); err == nil || name == "no room" && !strings.Contains(err.Error(), name) {
				t.Errorf("%s: got %v", name, err)
			}
		})
	}
}

// cloneBoth adds a pod with a clone of each claim.
func (w *world) cloneBoth() (events chan string) {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: "twin"}}
	for _, name := range claimNames {
		claim := plainClaim("n", name+"-copy")
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: name}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name},
		}})
		w.must(w.objects.Add(claim))
	}
	w.must(w.objects.Add(pod))
	recorder := record.NewFakeRecorder(100)
	w.leader.Recorder = recorder
	return recorder.Events
}

func TestClonesOfARunningVM(t *testing.T) {
	for name, c := range map[string]struct {
		between func(w *world, stop func())
		want    string
	}{
		"the VM ends":     {func(_ *world, stop func()) { stop(); time.Sleep(time.Minute) }, "moment 1"},
		"the agent ends":  {func(w *world, _ func()) { w.locked(func() { w.restart("a") }) }, "moment 2"},
		"a long time ago": {func(*world, func()) { time.Sleep(groupPatience + time.Second) }, "moment 2"},
	} {
		inWorld(t, func(w *world) {
			vm, stop := w.runVM()
			events := w.cloneBoth()
			w.must(w.beginClone("n", "data-copy", "data", "b")())
			c.between(w, stop)
			time.Sleep(time.Second)
			w.must(w.beginClone("n", "logs-copy", "logs", "b")())
			time.Sleep(time.Second)
			first, _ := os.ReadFile(w.path("b/data-copy/writes"))
			second, _ := os.ReadFile(w.path("b/logs-copy/writes"))
			if string(first) != "moment 1" || string(second) != c.want || vm.openFiles() > 0 {
				t.Errorf("%s: the clones have %q and %q, and %d files are open", name, first, second, vm.openFiles())
			}
			warned := false
			for len(events) > 0 {
				warned = strings.Contains(<-events, "CloneOfOtherMoment Claim data-copy") || warned
			}
			if warned != (c.want != "moment 1") {
				t.Errorf("%s: the warning is %t", name, warned)
			}
		})
	}
}
