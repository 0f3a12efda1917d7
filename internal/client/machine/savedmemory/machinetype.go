package savedmemory

import (
	"fmt"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// OtherMachineType returns the machine type with which a qemu could load the saved memory, if it has another one. It
// returns "" if a new job would not help. [Memory.Resume] then decides, and reports why. The guest must not have run.
func (m *Memory) OtherMachineType(s *vmspec.Suspend) string {
	saved, ok := m.awaitSaved(s)
	if !ok {
		return ""
	}
	return m.machineTypeFor(s, saved)
}

// awaitSaved returns the stored fingerprint when qemu answers. ok is false without one, or if the pod gets no other job.
func (m *Memory) awaitSaved(s *vmspec.Suspend) (saved []byte, ok bool) {
	if !m.machine.Control || !s.ReplacesJob {
		return nil, false
	}
	saved, err := safefile.ReadSmall(m.dir.Path(diskfile.SavedFile))
	if err != nil {
		return nil, false
	}
	// With a small CPU limit, qemu needs long to create its socket.
	for _, err := m.machine.AwaitPhase(); err != nil; _, err = m.machine.AwaitPhase() {
		if !timeutil.Sleep(m.machine.Context(), time.Second) {
			return nil, false
		}
	}
	return saved, true
}

func (m *Memory) machineTypeFor(s *vmspec.Suspend, saved []byte) string {
	then, now, err := m.fingerprints(s, saved)
	if err != nil || slices.Contains(m.machine.Args, now.Machine) || slices.Contains(m.machine.Args, "type="+now.Machine) {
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
	known, err := m.qemu.HasMachineType(m.machine.Context(), then.Machine)
	if err != nil || !known || then.compare(now) != nil {
		return ""
	}
	return then.Machine
}
