package reservation

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	rwo, rwx  = corev1.ReadWriteOnce, corev1.ReadWriteMany
	rox, rwop = corev1.ReadOnlyMany, corev1.ReadWriteOncePod
)

// mount is a claim of a pod. Each pod gets its own PersistentVolume for the handle.
type mount struct {
	driver, handle string
	mode           corev1.PersistentVolumeAccessMode
	readOnly       bool
}

func holder(name string, vm bool, mounts ...mount) Holder {
	pod, claims := &corev1.Pod{}, map[string]translate.Claim{}
	pod.Namespace, pod.Name, pod.UID = "ns", name, types.UID(name)
	for i, m := range mounts {
		claim := fmt.Sprint(m.handle, i)
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim, ReadOnly: m.readOnly},
		}})
		pv := &corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{UID: types.UID(m.handle)}}
		pv.CSI = &corev1.CSIPersistentVolumeSource{Driver: m.driver, VolumeHandle: m.handle}
		claims[claim] = translate.Claim{Volume: pv, AccessModes: []corev1.PersistentVolumeAccessMode{m.mode}}
	}
	h, _ := OfPod(pod, vm, claims)
	return h
}

func loaded(holders ...Holder) *Ledger {
	l := &Ledger{}
	l.Load(holders)
	return l
}

// Only one pod at a time can use the claim of a VM, unless all of them only read it.
func TestClaimsAreHeld(t *testing.T) {
	for _, tc := range []struct{ firstVM, firstReads, secondVM, secondReads, waits bool }{
		{true, false, true, false, true},
		{true, false, false, false, true},
		{false, false, true, false, true},
		{true, false, true, true, true},
		{true, true, true, true, false},
		{false, false, false, false, false},
	} {
		l, changes := loaded(), 0
		l.Changed = func() { changes++ }
		l.Reserve(holder("first", tc.firstVM, mount{translate.CSIDriverHostVolume, "data", rwo, tc.firstReads}))
		second := holder("second", tc.secondVM, mount{translate.CSIDriverHostVolume, "data", rwo, tc.secondReads})
		v := l.Reserve(second)
		if v.Wait != tc.waits || v.Wait && v.Reason != "claim ns/data0 is a VM's disk and in use by pod ns/first" {
			t.Errorf("%+v: got %+v", tc, v)
		}
		l.Cancel("first")
		if v := l.Reserve(second); v.Wait || changes != 1 {
			t.Errorf("%+v: got %+v after %d changes", tc, v, changes)
		}
	}
}

func TestBlock(t *testing.T) {
	claim := types.NamespacedName{Namespace: "ns", Name: "data0"}
	writer := holder("writer", false, mount{"d.example", "data", rwx, false})
	reader := holder("reader", false, mount{"d.example", "data", rwx, true})
	l := &Ledger{}
	if _, complete := l.Users(claim); complete || !l.Reserve(reader).Wait {
		t.Error("the ledger answers before it is loaded")
	}
	l.Load(nil)
	endExport, endMove := l.Block(claim, "exported", true), l.Block(claim, "moved", false)
	if v := l.Reserve(reader); v.Reason != "moved" {
		t.Errorf("reader during a move: %+v", v)
	}
	endMove()
	l.Reserve(reader)
	l.Reserve(writer)
	if users, _ := l.Users(claim); !slices.Equal(users, []User{{UID: "reader", Pod: reader.Pod(), ReadOnly: true}}) {
		t.Errorf("users during an export: %+v", users)
	}
	if endExport(); l.Reserve(writer).Wait {
		t.Error("the writer still waits")
	}
}

// Later releases must read this record.
func TestStoredForm(t *testing.T) {
	const stored = `{"uid":"p","namespace":"ns","name":"p","vm":true,"client":"c","allocation":"a",` +
		`"uses":[{"claim":"v0","volume":"nomad.v","kind":"nomadCSI","scope":"client","readOnly":true}]}`
	want := holder("p", true, mount{translate.CSIDriverNomad, "v", rwo, true})
	want.Client, want.Allocation = "c", "a"
	var got Holder
	if err := json.Unmarshal([]byte(stored), &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v and error %v, want %+v", got, err, want)
	}
	if path := got.Path("c1"); path != "nomad/jobs/k8s-volumes-c1/c/p" {
		t.Errorf("path %s", path)
	}
	want.UID, want.Namespace, want.Client = "q", "other", "d"
	if v := loaded(got).Check(want); !v.Wait || strings.Contains(v.Reason, "ns/p") {
		t.Errorf("a pod of another namespace gets %+v", v)
	}
}

// simulated is a pod in [TestRandomHistories].
type simulated struct {
	Holder
	mounts []mount
	hasJob bool
	pin    string
}

// clash restates the rules for two pods that run.
func clash(a, b *simulated) bool {
	for _, m := range a.mounts {
		for _, n := range b.mounts {
			writes := !m.readOnly && m.mode != rox || !n.readOnly && n.mode != rox
			if m.driver == n.driver && m.handle == n.handle && (m.mode == rwop || n.mode == rwop ||
				(a.VM || b.VM) && writes || (m.mode == rwo || n.mode == rwo) && a.Client != b.Client) {
				return true
			}
		}
	}
	return false
}

// Pods get jobs, are placed and end in any order, and leaders change. No two running pods clash, and no pod waits
// without a cause.
func TestRandomHistories(t *testing.T) {
	starts, joins, waits := 0, 0, 0
	for seed := range uint64(300) {
		r, l := rand.New(rand.NewPCG(seed, 1)), loaded()
		pick := func(from ...string) string { return from[r.IntN(len(from))] }
		pods := make([]*simulated, 6)
		clashes := func(p *simulated) bool {
			return slices.ContainsFunc(pods, func(o *simulated) bool {
				return o != nil && o != p && o.Allocation != "" && clash(p, o)
			})
		}
		for step := range 200 {
			i := r.IntN(len(pods))
			switch p := pods[i]; {
			case r.IntN(20) == 0: // a new leader knows only the pods that may run
				l = loaded()
				for _, p := range pods {
					if p != nil && p.Allocation != "" {
						l.Adopt(p.Holder)
					}
				}
			case p == nil:
				p = &simulated{}
				for range 1 + r.IntN(2) {
					mode := []corev1.PersistentVolumeAccessMode{rwo, rwo, rwo, rwx, rox, rwop}[r.IntN(6)]
					driver := pick("d.example", translate.CSIDriverNomad)
					p.mounts = append(p.mounts, mount{driver, pick("a", "b"), mode, r.IntN(3) == 0})
				}
				p.Holder, pods[i] = holder(fmt.Sprint(step), r.IntN(6) == 0, p.mounts...), p
			case r.IntN(8) == 0: // Nomad has no room for now
				l.Cancel(p.UID)
			case p.Allocation != "":
				l.Release(p.UID, p.Allocation)
				pods[i] = nil
			case !p.hasJob:
				p.Client = pick("", "", "x") // the Node of a pool, or of a client
				v := l.Reserve(p.Holder)
				if p.hasJob, p.pin = !v.Wait, v.Client; p.hasJob && v.Reason != "" {
					joins++
				}
			default:
				if p.Client, p.Allocation = p.pin, fmt.Sprint(step); p.pin == "" {
					p.Client = pick("x", "y", "z")
				}
				_, reserved := l.Get(p.UID)
				switch v := l.Reserve(p.Holder); {
				case !v.Wait && clashes(p):
					t.Fatalf("seed %d, step %d: a second writer starts: %+v", seed, step, p)
				case !v.Wait:
					starts++
				case reserved || v.Other.Allocation != "" && !clashes(p):
					t.Fatalf("seed %d, step %d: %+v waits without a cause: %+v", seed, step, p, v)
				default:
					p.hasJob, p.Allocation, waits = false, "", waits+1
				}
			}
		}
	}
	if min(starts, joins, waits) < 100 {
		t.Errorf("the histories have only %d starts, %d joins and %d waits", starts, joins, waits)
	}
}
