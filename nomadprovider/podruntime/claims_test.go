package podruntime

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// A Nomad host volume is an ordinary mount of Docker. A container shares it with a VM only if both are read-only.
func TestHostVolumeOfVM(t *testing.T) {
	needRunc(t)
	volume := t.TempDir()
	vm := claimlock.Holder{
		Allocation: "vm", VM: true, PID: os.Getpid(), Claims: []claimlock.Claim{{Dir: volume, ReadOnly: true}},
	}
	release, err := claimlock.System.Acquire(vm)
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	for mode, runs := range map[string]bool{"ro": true, "rw": false} {
		c := newContainer(t, "true")
		c.bind(volume, "/v")
		c.mounts[len(c.mounts)-1]["options"] = []string{"rbind", mode}
		c.want(runtimespec.Container{})
		if _, err := c.run(""); runs != (err == nil) || !runs && !strings.Contains(err.Error(), "is in use by") {
			t.Errorf("%s: %v", mode, err)
		}
	}
	vm.Claims[0].ReadOnly = false
	if _, err := claimlock.System.Acquire(vm); !errors.Is(err, claimlock.ErrBusy) {
		t.Errorf("while the reader's bundle exists: %v", err)
	}
}
