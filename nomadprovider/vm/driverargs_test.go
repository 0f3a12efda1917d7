package vm

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/qemuargs"
)

func runWithDriver(t *testing.T, claim, args string) *testVM {
	t.Helper()
	v := newTestVM(t, claim)
	v.record.Deadline = func() time.Time { return time.Now().Add(time.Second) }
	writeOverlay(t, v.path(vmdefinition.UnusedDisk), "", "")
	launch(t, v.dir, strings.ReplaceAll(args, "DIR", v.dir)+rootArgs+memoryArgs+" -device virtio-blk-pci,drive=root")
	succeed(t, v.Prepare(t.Context(), suspendsIn(claim)))
	v.manage()
	v.awaitGuest()
	v.wantEvent(reasonEmulated)
	return v
}

// qemu loads a memory that it has saved under another version of Nomad, unless the guest would notice.
func TestResumeWithOtherNomad(t *testing.T) {
	const earlierRelease = `sed -i 's/"canonical":/"unknown":/' suspended.json`
	type resume struct{ name, args, change, want string }
	for saved, resumes := range map[string][]resume{
		qemuargs.OldDriver: {
			{"upgrade", qemuargs.NewDriver, "! grep canonical suspended.json", reasonResumed},
			{"other CPU", qemuargs.NewDriver + " -cpu Nehalem", "true", "the CPU model was"},
			{"other device", qemuargs.NewDriver + " -device pvpanic", "true", "other devices"},
		},
		qemuargs.NewDriver: {
			{"downgrade", qemuargs.OldDriver, "true", reasonResumed},
			{"earlier release", qemuargs.NewDriver, earlierRelease, reasonResumed},
		},
	} {
		v := runWithDriver(t, t.TempDir(), saved)
		succeed(t, v.Stop(t.Context(), true))
		waitUntil(t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
		for _, c := range resumes {
			t.Run(c.name, func(t *testing.T) {
				cmd := exec.Command("sh", "-ec", `tar -C "$0" --format=posix -c . | tar -x; `+c.change, v.claim)
				cmd.Dir = t.TempDir()
				succeed(t, cmd.Run())
				runWithDriver(t, cmd.Dir, c.args).wantEvent(c.want)
			})
		}
	}
}
