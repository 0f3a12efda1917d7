package vm

import (
	"os/exec"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// An older machine type represents an older qemu here. TestQemuUpgrade has two real versions.
func TestResumeWithOtherQemu(t *testing.T) {
	const (
		older    = "pc-i440fx-6.2"
		named    = " -machine " + older
		released = `s/"machine":"[^"]*",//; s/"qemu":"[^"]*"/"qemu":"6.2.1"/`
	)
	suspend := func(v *testVM) {
		succeed(v.t, v.Stop(v.t.Context(), true))
		waitUntil(v.t, "qemu ends", func() bool { _, err := v.findQemu(); return err != nil })
	}
	// start returns the type for which the agent has held the VM back, if any.
	start := func(t *testing.T, claim, args string, replacesJob bool) (*testVM, string) {
		v, m := newTestVM(t, claim), suspendsIn(claim)
		m.Root.Suspend.ReplacesJob, v.record.Deadline = replacesJob, time.Now
		launch(t, v.dir, rootArgs+memoryArgs+args)
		succeed(t, v.Prepare(t.Context(), m))
		v.manage()
		var run podruns.Run
		waitUntil(t, "the agent decides", func() bool {
			run, _ = v.record.Dir.Read(v.record.Name)
			return run.Running() || run.MachineType != ""
		})
		if run.Running() {
			v.awaitGuest()
		}
		return v, run.MachineType
	}
	first := runSuspending(t, t.TempDir(), named)
	suspend(first)
	for name, c := range map[string]struct {
		change, args string
		replacesJob  bool
		event        string // without one, the VM needs another job
	}{
		"patch":                   {`s/"qemu":"[^"]*/&9/`, named, false, reasonResumed},
		"upgrade":                 {"", "", true, ""},
		"earlier release":         {released, "", true, ""},
		"earlier leader":          {"", "", false, "had the machine type"},
		"qemu refuses":            {released, "", false, "load the snapshot"},
		"type that is gone":       {"s/" + older + "/pc-i440fx-0.1/", "", true, "had the machine type"},
		"type of another family":  {"s/i440fx/q35/", "", true, "had the machine type"},
		"type that does not help": {"", " -device pvpanic", true, reasonFailedResume},
	} {
		t.Run(name, func(t *testing.T) {
			cmd := exec.Command("sh", "-ec", `tar -C "$0" --format=posix -c . | tar -x; sed -i "$1" suspended.json`,
				first.claim, c.change)
			cmd.Dir = t.TempDir()
			succeed(t, cmd.Run())
			for range 2 { // the next save keeps the type
				v, asked := start(t, cmd.Dir, c.args, c.replacesJob)
				if c.event != "" && asked == "" {
					v.wantEvent(c.event)
					return
				} else if c.event != "" || asked != older {
					t.Fatalf("the agent asks for the type %q", asked)
				}
				suspend(v)
				v, _ = start(t, cmd.Dir, named, true)
				v.wantEvent(reasonResumed)
				suspend(v)
			}
		})
	}
}
