package vm

import (
	"fmt"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// otherMachineType returns the machine type with which a qemu could load the saved memory, if it has another one. It
// returns "" if a new job would not help. [VM.resume] then decides, and reports why. The guest must not have run.
func (v *VM) otherMachineType(p *process) string {
	m, err := v.machine()
	if err != nil || !p.Control || !suspends(m) || !m.Root.Suspend.ReplacesJob {
		return ""
	}
	saved, err := safefile.ReadSmall(v.path(diskfile.SavedFile))
	if err != nil {
		return ""
	}
	// With a small CPU limit, qemu needs long to create its socket.
	for _, err := p.AwaitPhase(); err != nil; _, err = p.AwaitPhase() {
		if !timeutil.Sleep(p.Context(), retryPause) {
			return ""
		}
	}
	return v.machineTypeFor(p, m.Root.Suspend, saved)
}

func (v *VM) machineTypeFor(p *process, s *vmspec.Suspend, saved []byte) string {
	then, now, err := v.fingerprints(p, s, saved)
	if err != nil || slices.Contains(p.Args, now.Machine) || slices.Contains(p.Args, "type="+now.Machine) {
		return "" // the job has chosen the version
	}
	current, _ := vmdefinition.ParseMachineType(now.Machine)
	if then.Machine == "" { // of an earlier release, so the memory has the default of its qemu
		version := parseQemuVersion(then.Qemu)
		then.Machine = fmt.Sprintf("%s-%d.%d", current.Family, version.major, version.minor)
	}
	if wanted, ok := vmdefinition.ParseMachineType(then.Machine); !ok || wanted.Family != current.Family ||
		then.Machine == now.Machine {
		return ""
	}
	now.Machine, now.CPU = then.Machine, then.CPU // the CPU depends on the type
	if known, err := p.Monitor.Patient().HasMachineType(p.Context(), then.Machine); err != nil || !known || then.compare(now) != nil {
		return ""
	}
	return then.Machine
}
