package volumestore

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

// A sized volume takes its space at once, so it must not take the client into disk pressure. The reserve is that of the
// disk with Nomad's allocations, and says nothing about a disk that has only volumes.
func TestVolumesLeaveTheReserve(t *testing.T) {
	dir, _ := powercut.Disk(t)
	s := newStore(t, dir)
	defer reserve.Store(nil)
	SetReserve(dir, 150<<30)
	wantError(t, s.Make(t.Context(), "v", 16<<20), ErrNoSpace)
	SetReserve(t.TempDir(), 150<<30)
	must(t, s.Make(t.Context(), "v", 16<<20))
}
