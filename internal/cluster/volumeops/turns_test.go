//go:build linux

package volumeops

import (
	"os"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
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
