//go:build !race

// With the race detector, the monitor reads more slowly than this guest causes events, and rightly takes it for a flood.

package vm

import (
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
)

// causesEvents reports a crash kernel to pvpanic without an end: again: out 0x505, 2; jmp again.
var causesEvents = append(outByte(0x505, 2), 0xeb, 0xfd)

// A guest needs no control of its qemu to cause events that qemu does not throttle. Failing storage causes them, too.
// A suspend, a copy and a growth give up at the first request that fails.
func TestNoisyGuestFailsNoRequest(t *testing.T) {
	v := newTestVM(t, t.TempDir())
	launch(t, v.dir, qemuargs.Control+" -device pvpanic"+bootDisk(t, v.path("disk"), isUp, causesEvents))
	v.manage()
	v.awaitConsole()
	p := v.takenOver(t.Context())
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); {
		_, err := p.AwaitPhase()
		succeed(t, err)
	}
}
