//go:build linux

package volumeops

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func plainClaim(namespace, name string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID(name)},
	}
}

// newVolume adds a claim on client a, with one file. The names of all claims must differ.
func (w *world) newVolume(namespace, name string) {
	claim, pv := plainClaim(namespace, name), localpv.Note(name, "unused", nil)
	claim.Spec.VolumeName, pv.Spec.ClaimRef.UID = name, claim.UID
	pv.Spec.CSI.VolumeAttributes = map[string]string{translate.AttributeClient: "a"}
	w.must(w.objects.Add(claim), w.objects.Add(pv), os.MkdirAll(w.path("a", name), 0o700),
		os.WriteFile(w.path("a", name, "file"), []byte(name), 0o600))
}

// keepBusy is a pod that is slow to end.
func (w *world) keepBusy(volume string) (release func()) {
	release, err := w.locks("a").Acquire(claimlock.Holder{
		PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: w.path("a", volume)}},
	})
	w.must(err)
	return release
}

// beginClone returns a function that waits for the result.
func (w *world) beginClone(namespace, name, source, to string) (result func() error) {
	ended := make(chan struct{})
	want := Clone{Claim: plainClaim(namespace, name), Volume: name, Clients: []string{to}, Ended: func() { close(ended) }}
	want.Claim.Spec.DataSource = &corev1.TypedLocalObjectReference{Name: source}
	if _, err := w.leader.Clone(w.t.Context(), want); !errors.Is(err, ErrCloning) {
		return func() error { return err }
	}
	return func() error {
		<-ended
		_, err := w.leader.Clone(w.t.Context(), want)
		return err
	}
}

// beginCommand sends a request, and reads nothing.
func (w *world) beginCommand(verb volumeapi.Verb, namespace, claim string) *volumeapi.Conn {
	return w.beginRequest(volumeapi.Request{Verb: verb, Namespace: namespace, Claims: []string{claim}, Overwrite: true})
}

func (w *world) beginRequest(r volumeapi.Request) *volumeapi.Conn {
	ours, theirs := net.Pipe()
	go w.leader.Serve(theirs, admin{})
	conn := volumeapi.NewConn(w.t.Context(), ours, "")
	w.must(conn.Send(volumeapi.Message{Request: &r}))
	return conn
}

func (w *world) busyClaims() int {
	w.leader.mu.Lock()
	defer w.leader.mu.Unlock()
	return len(w.leader.tasks)
}

func TestWaitingClonesDelayNoOther(t *testing.T) {
	// The first case has many clones of one claim. The second has many claims, so it can use the namespace's share.
	for sources, namespace := range map[int]string{1: "flood", 20: "shop"} {
		inWorld(t, func(w *world) {
			for i := range sources {
				w.newVolume("flood", fmt.Sprint("busy-", i))
				w.keepBusy(fmt.Sprint("busy-", i))
			}
			w.newVolume(namespace, "idle")
			begin := time.Now()
			for i := range 20 {
				w.beginClone("flood", fmt.Sprint("waiting-", i), fmt.Sprint("busy-", i%sources), "b")
			}
			time.Sleep(time.Second)
			w.must(w.beginClone(namespace, "copy", "idle", "b")())
			if data, _ := os.ReadFile(w.path("b/copy/file")); string(data) != "idle" || time.Since(begin) > 2*cloneWait {
				t.Errorf("%d sources: the clone has %q after %s", sources, data, time.Since(begin))
			}
		})
	}
}

func TestDeletionCancelsClones(t *testing.T) {
	inWorld(t, func(w *world) {
		release, begin := w.keepBusy("data"), time.Now()
		results := map[string]func() error{}
		for _, name := range []string{"first", "second"} {
			results[name] = w.beginClone("n", name, "data", "b")
		}
		time.Sleep(time.Second)
		for _, name := range []string{"first", "second", "late"} {
			w.leader.CancelClone(plainClaim("n", name))
		}
		results["late"] = w.beginClone("n", "late", "logs", "b")
		for name, result := range results {
			if err := result(); !errors.Is(err, errClaimDeleted) || time.Since(begin) > 2*cloneWait {
				t.Errorf("%s: got %v after %s", name, err, time.Since(begin))
			}
		}
		release()
		time.Sleep(time.Minute)
		if left, _ := filepath.Glob(w.path("b", "*")); len(left)+w.busyClaims()+len(w.leader.promised) > 0 {
			t.Errorf("got the files %q, %d tasks, and the promises %v", left, w.busyClaims(), w.leader.promised)
		}
	})
}

// Without the result, nobody would delete the volume.
func TestCancelledCloneLeavesNoUnknownVolume(t *testing.T) {
	for at, reached := 1, true; reached; at++ {
		inWorld(t, func(w *world) {
			steps := 0
			time.Sleep(time.Second)
			w.locked(func() {
				w.onStep = func() error {
					if steps++; steps == at {
						w.leader.CancelClone(plainClaim("n", "copy"))
					}
					return nil
				}
			})
			err := w.beginClone("n", "copy", "data", "b")()
			time.Sleep(time.Minute)
			w.locked(func() { reached = steps >= at })
			if left, _ := filepath.Glob(w.path("b", "*copy*")); (err == nil) != (len(left) > 0) {
				t.Errorf("step %d: got %v, and the files %q", at, err, left)
			}
		})
	}
}

func TestIdleImportsLeaveRoomAndEnd(t *testing.T) {
	inWorld(t, func(w *world) {
		const imports = 12 // as many as an agent takes of a namespace
		results := make(chan error, imports)
		for i := range imports {
			w.newVolume("flood", fmt.Sprint("target-", i))
			conn := w.beginCommand(volumeapi.Import, "flood", fmt.Sprint("target-", i))
			go func() { _, err := conn.Wait(); conn.Close(); results <- err }()
		}
		time.Sleep(idleTimeout - time.Second)
		if w.must(w.beginClone("n", "copy", "data", "a")()); len(results) > 0 {
			t.Errorf("an import has ended early: %v", <-results)
		}
		time.Sleep(2 * idleTimeout)
		if len(results) != imports || w.busyClaims() > 0 {
			t.Fatalf("%d imports have ended, and %d claims are busy", len(results), w.busyClaims())
		}
		if err := <-results; err == nil || !strings.Contains(err.Error(), "no data has arrived") {
			t.Errorf("got %v", err)
		}
		if data, _ := os.ReadFile(w.path("a/target-0/file")); string(data) != "target-0" {
			t.Errorf("the claim has %q", data)
		}
	})
}

func TestSlowImportSucceeds(t *testing.T) {
	inWorld(t, func(w *world) {
		conn := w.beginCommand(volumeapi.Import, "n", "data")
		go func() {
			for range 4 {
				time.Sleep(idleTimeout - time.Second)
				_, _ = conn.Write(make([]byte, 256)) // Wait fails, too
			}
			_ = conn.Finish(volumeapi.Result{}, nil)
		}()
		_, err := conn.Wait()
		w.must(err)
	})
}

func TestCommandsOfANamespaceAreLimited(t *testing.T) {
	inWorld(t, func(w *world) {
		w.newVolume("shop", "other")
		for range maxSessionsEach {
			w.beginCommand(volumeapi.List, "n", "data")
		}
		time.Sleep(time.Second)
		if _, err := w.beginCommand(volumeapi.List, "n", "logs").Wait(); !strings.Contains(fmt.Sprint(err), "limit") {
			t.Errorf("one more command got %v", err)
		}
		_, err := w.beginCommand(volumeapi.Export, "shop", "other").Wait()
		w.must(err)
	})
}

func TestIdleExportEnds(t *testing.T) {
	inWorld(t, func(w *world) {
		w.beginCommand(volumeapi.Export, "n", "data")
		for _, want := range []int{1, 0} {
			if time.Sleep(idleTimeout - time.Second); w.busyClaims() != want {
				t.Errorf("%d claims are busy, want %d", w.busyClaims(), want)
			}
		}
		w.keepBusy("data") // the client has released its lock
	})
}
