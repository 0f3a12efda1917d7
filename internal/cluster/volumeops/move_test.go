//go:build linux

package volumeops

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// write is a container that heeds nothing but the client's lock. It adds a byte to each claim that it gets.
func (w *world) write(acknowledged map[string]int) {
	for _, pv := range w.volumes() {
		on := localpv.Client(&pv)
		if on == "" {
			continue
		}
		holder := claimlock.Holder{PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: w.path(on, pv.Name)}}}
		data, err := os.ReadFile(w.path(on, pv.Name, "writes"))
		if err != nil || len(data) != acknowledged[pv.Name] {
			w.t.Errorf("%s on %s has %d of %d writes (error: %v)", pv.Name, on, len(data), acknowledged[pv.Name], err)
		}
		if release, err := w.locks(on).Acquire(holder); err == nil {
			w.must(os.WriteFile(w.path(on, pv.Name, "writes"), append(data, 1), 0o600))
			acknowledged[pv.Name]++
			release()
		}
	}
}

func TestMoveSurvivesAFaultAtEachStep(t *testing.T) {
	faults := map[string]error{
		"command": nil, "leader": nil, "a": nil, "b": nil, "request": errRefused, "answer": errAnswerLost,
	}
	for part, fault := range faults {
		at, homes := 0, map[string]int{}
		for reached := true; reached && !t.Failed(); at++ {
			inWorld(t, func(w *world) {
				steps, acknowledged := 0, map[string]int{}
				w.locked(func() {
					w.onStep = func() error {
						w.write(acknowledged)
						if steps++; steps != at+1 {
							return nil
						}
						w.restart(part)
						return fault
					}
				})
				err := w.move(volumeapi.Request{})
				w.locked(func() { reached = steps > at })
				if homes[w.home()]++; err != nil { // the claims are usable without a second command
					w.must(w.move(volumeapi.Request{}))
				}
				if w.home() != "b" {
					w.t.Errorf("the claims have not moved; the first command said: %v", err)
				}
				w.locked(func() { w.write(acknowledged) })
			})
		}
		if t.Logf("%s: up to step %d, the first command has left the claims on %v", part, at, homes); len(homes) != 2 {
			t.Fatal("the faults have not hit both sides of the decision")
		}
	}
}

func (w *world) refused(r volumeapi.Request, want string) {
	w.t.Helper()
	if err := w.move(r); !strings.Contains(fmt.Sprint(err), want) {
		w.t.Errorf("got %v, want %q", err, want)
	}
}

func TestMoveLosesNothingSilently(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(os.WriteFile(w.path("a/logs/large"), make([]byte, 5<<20), 0o600))
		w.refused(volumeapi.Request{}, "no space left")
		w.must(os.Remove(w.path(w.home(), "logs/large")), os.MkdirAll(w.path("b/logs/foreign"), 0o700))
		w.refused(volumeapi.Request{}, "already has a volume")
		w.must(os.Remove(w.path("b/logs/foreign")), os.Remove(w.path("b/logs")))
		w.must(os.Rename(w.path("a/logs"), w.path("away")))
		w.refused(volumeapi.Request{}, "lacks the volume")
		w.must(os.Rename(w.path("away"), w.path("a/logs")), unix.Mknod(w.path("a/logs/null"), unix.S_IFCHR, 0x103))
		w.refused(volumeapi.Request{}, "would lack the device")
		release, err := w.locks("a").Acquire(claimlock.Holder{
			Allocation: "stray", PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: w.path("a/logs")}},
		})
		w.must(err)
		w.refused(volumeapi.Request{Force: true}, "allocation stray uses the volume")
		release()
		for _, want := range []string{"b", "a"} {
			if w.must(w.move(volumeapi.Request{Force: true})); w.home() != want {
				t.Errorf("the claims are not on %s", want)
			}
		}
	})
}

// A client is gone from Nomad just after the decision, and returns much later.
func TestMoveWithAGoneClient(t *testing.T) {
	for _, left := range []string{"a", "b"} {
		inWorld(t, func(w *world) {
			w.locked(func() {
				w.onStep = func() error {
					arrived := func(pv corev1.PersistentVolume) bool { return localpv.Client(&pv) == "b" }
					if slices.ContainsFunc(w.volumes(), arrived) {
						w.clients, w.onStep = []string{left}, func() error { return nil }
					}
					return nil
				}
			})
			w.refused(volumeapi.Request{To: "b"}, "continues without this command")
			time.Sleep(2 * goneGrace)
			if _, err := os.Stat(w.path(left, "data/writes")); err != nil || len(w.volumes()) != 2 {
				t.Errorf("there are %d volumes, and the last copy gives %v", len(w.volumes()), err)
			}
			if w.locked(func() { w.clients = []string{"a", "b"} }); left == "a" {
				w.refused(volumeapi.Request{To: "a"}, "stale copy")
				w.must(os.RemoveAll(w.path("a/data")), os.RemoveAll(w.path("a/logs")))
			}
			w.must(w.move(volumeapi.Request{To: "a"}))
			w.home()
		})
	}
}

func TestLateOrdersDoNothing(t *testing.T) {
	inWorld(t, func(w *world) {
		late := volumeapi.Order{Action: volumeapi.Drop, Volume: "data", Move: "earlier"}
		_, err := w.leader.ask(w.t.Context(), "a", late)
		w.must(err)
		late.Action = volumeapi.Send
		if _, err := w.leader.ask(w.t.Context(), "a", late); !strings.Contains(fmt.Sprint(err), "has ended") {
			t.Error(err)
		}
		w.home()
	})
}

// A slow clone holds up nobody, and a new leader does not overwrite it.
func TestClone(t *testing.T) {
	inWorld(t, func(w *world) {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: "new", UID: "new"}}
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{Name: "data"}
		want := Clone{Claim: claim, Volume: "new", Clients: []string{"b"}}
		release, err := w.locks("a").Acquire(claimlock.Holder{
			PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: w.path("a/data")}},
		})
		w.must(err)
		_, err = w.leader.Clone(w.t.Context(), want)
		if !errors.Is(err, ErrCloning) || w.leader.Promised(keyOf(claim)) != "b" {
			t.Errorf("beside a writer: %v", err)
		}
		release()
		time.Sleep(time.Second)
		w.must(os.Rename(w.path("b/new/writes"), w.path("b/new/changed")))
		w.locked(func() { w.restart("leader") })
		want.Clients = []string{"a", "b"}
		if on, err := w.leader.Clone(w.t.Context(), want); on != "b" {
			t.Errorf("the clone is on %q (error: %v)", on, err)
		}
		w.must(os.Remove(w.path("b/new/changed")))
	})
}

func TestTogether(t *testing.T) {
	set := appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "vm"}}
	set.Spec.VolumeClaimTemplates = make([]corev1.PersistentVolumeClaim, 2)
	set.Spec.VolumeClaimTemplates[0].Name, set.Spec.VolumeClaimTemplates[1].Name = "root", "data"
	c := consumers{sets: []appsv1.StatefulSet{set}, plain: []consumer{
		{claims: []string{"c", "b"}}, {claims: []string{"a", "b", "nfs"}}, {claims: []string{"d", "nfs"}},
	}}
	local := strings.Fields("a b c d root-vm-1 data-vm-1 root-vm-11 data-vm-11 root-vm-2")
	for _, want := range []string{"a b c", "d", "root-vm-1 data-vm-1", "data-vm-2 root-vm-2"} {
		if got, _ := c.together(strings.Fields(want)[:1], local); strings.Join(got, " ") != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}
