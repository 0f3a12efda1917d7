//go:build linux

package volumeops

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// A user with the role edit deletes the claims of a prepared snapshot, and only moves the deadline. Any local claim can
// carry such an order for up to 31 other claims.
func TestPreparedSnapshotWithoutClaimsKeepsNoCopy(t *testing.T) {
	inWorld(t, func(w *world) {
		claim := w.snapshotClaim()
		w.must(w.objects.Add(claim))
		w.serveSnapshots()
		w.command(vmorder.Snapshot, vmorder.Started)
		if _, err := os.Stat(w.path("a", handleOf(claim))); err != nil || w.order().State != vmorder.Prepared {
			t.Fatalf("the order is %s, and its copy: %v", w.order().State, err)
		}
		w.must(w.objects.Delete(snapshotClaims, "n", claim.Name))
		for range 720 { // an hour
			w.answer(w.order(), vmorder.Prepared)
		}
		if _, err := os.Stat(w.path("a", handleOf(claim))); err == nil {
			t.Errorf("an hour after the deletion of its claim, the order is %s and keeps a copy that no quota counts", w.order().State)
		}
	})
}

// An outage of the API server lets the deadline pass, and hides the pod. The guest must not stand still for good.
func TestSuspendEndsIfThePodCannotBeRead(t *testing.T) {
	inWorld(t, func(w *world) {
		w.locked(func() { w.onStep = func() error { return errRefused } })
		leader, agent := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, agent) }() // it holds the guest until the leader hangs up
		ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
		defer cancel()
		held := &trial{
			Service: w.leader, order: vmorder.New(vmorder.Suspend, ""), vm: &reservation.Holder{Namespace: "n", Name: "vm"},
			conn: volumeapi.NewConn(ctx, leader, ""),
		}
		lapsed := make(chan struct{})
		close(lapsed)
		if _, err := held.commit(ctx, lapsed); !errors.Is(err, errRefused) {
			t.Errorf("got %v, want the error of the API server", err)
		}
	})
}
