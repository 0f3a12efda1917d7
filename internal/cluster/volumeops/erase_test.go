//go:build linux

package volumeops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// age makes the agent of a client answer some actions as an earlier release does.
func (w *world) age(client string, unknown ...volumeapi.Action) {
	w.mu.Lock()
	defer w.mu.Unlock()
	serve := w.agents[client]
	w.agents[client] = func(leader net.Conn) {
		ctx, cancel := context.WithCancel(w.t.Context())
		defer cancel()
		conn := volumeapi.NewConn(ctx, leader, "")
		if m, err := conn.Next(); err != nil {
			return
		} else if slices.Contains(unknown, m.Order.Action) {
			_ = conn.Finish(volumeapi.Result{}, errors.New(`the agent does not know the action "x": upgrade it`))
		} else {
			ours, theirs := net.Pipe()
			go serve(theirs)
			_ = volumeapi.NewConn(ctx, ours, "").Send(m)
			_, _ = io.Copy(leader, ours)
		}
	}
}

func TestEraseWithEachAgent(t *testing.T) {
	type label = volumeapi.Label
	own := label{Cluster: "ours", Kubernetes: "k", PersistentVolume: "pv", UID: "claim"}
	original := volumeapi.Proof{Label: own, Made: true, BoundHere: true}
	rebound, restored := volumeapi.Proof{Label: own, BoundHere: true}, volumeapi.Proof{Label: own}
	cases := map[string]struct {
		has   label
		proof volumeapi.Proof
		want  string
	}{
		"own":                   {own, original, "<nil>"},
		"in-use":                {own, original, "uses the volume"},
		"bound-by-hand":         {own, restored, "<nil>"},
		"just-made":             {label{}, original, "<nil>"},
		"just-replaced":         {label{Cluster: "ours", PersistentVolume: "old", UID: "claim"}, original, "<nil>"},
		"retained-and-rebound":  {label{Cluster: "ours", PersistentVolume: "pv", UID: "old"}, rebound, "<nil>"},
		"restored-long-ago":     {label{Cluster: "ours", UID: "claim"}, rebound, "<nil>"},
		"copy":                  {label{Cluster: "ours", PersistentVolume: "old", UID: "claim"}, restored, "copy"},
		"copy-of-old":           {label{Cluster: "ours", UID: "claim"}, restored, "copy"},
		"copy-of-unlabelled":    {label{}, restored, "copy"},
		"trial-of-old":          {label{Cluster: "ours", UID: "first"}, rebound, "copy"},
		"trial-of-unlabelled":   {label{}, rebound, "copy"},
		"adopted-since-etcd":    {label{Cluster: "ours", PersistentVolume: "new", UID: "new"}, original, "copy"},
		"etcd-of-other-cluster": {label{Cluster: "first", PersistentVolume: "pv", UID: "claim"}, original, "ID first"},
	}
	for _, unknown := range [][]volumeapi.Action{nil, {volumeapi.Erase}, {volumeapi.Erase, volumeapi.Enumerate}} {
		inWorld(t, func(w *world) {
			time.Sleep(time.Minute)
			w.age("b", unknown...)
			for name, c := range cases {
				if slices.Contains(unknown, volumeapi.Enumerate) && c.has != (label{}) {
					continue // such an agent has no labels
				}
				if w.leave("b", name, c.has); name == "in-use" {
					w.must(w.locks("b").Adopt(claimlock.Holder{PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: w.path("b", name)}}}))
				}
				err := w.leader.Erase(w.t.Context(), localpv.Place{Client: "b", Volume: name}, &c.proof,
					func() error { return w.store("b").Delete(w.t.Context(), name) })
				_, gone := os.Stat(w.path("b", name))
				if !strings.Contains(fmt.Sprint(err), c.want) || (gone != nil) != (err == nil) {
					w.t.Errorf("%s, without %v: got %v, and for the data %v", name, unknown, err, gone)
				}
			}
		})
	}
}

// A backup tool has restored a namespace under a second name.
func TestTwinKeepsTheData(t *testing.T) {
	inWorld(t, func(w *world) {
		twin := w.volumes()[0]
		twin.Name, twin.UID = "twin", "twin"
		twin.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "copy", Name: "data", UID: "copy"}
		if _, err := w.leader.Proof(w.t.Context(), &twin); !strings.Contains(fmt.Sprint(err), "has the same volume") {
			t.Errorf("got %v", err)
		}
	})
}

// Kubernetes deletes a claim whose owner has a UID from the backup, as soon as it knows the owner's kind.
func TestAdoptLeavesClaimWithOldOwner(t *testing.T) {
	inWorld(t, func(w *world) {
		w.must(w.objects.Delete(claimResource, "n", "data"))
		claim := w.addClaim("data", "data")
		claim.OwnerReferences = []metav1.OwnerReference{{Kind: "Database", UID: "old"}}
		w.must(w.objects.Update(claimResource, claim, "n"))
		w.says(tenant{}, adopting("data", ""), "error: .*forbidden")
		w.says(admin{}, adopting("data", ""), "error: .*remove metadata.ownerReferences")
	})
}
