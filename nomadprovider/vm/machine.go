package vm

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The agent gets a description of the machine with each update of the pod's files. An earlier release of nomad-kubelet
// makes it from the current annotations. So qemu's arguments decide what the machine has, and a description only adds
// the details.

// machineFile has the VM's [vmspec.Machine].
const machineFile = "local/.k8s/machine"

// qemu returns a current or earlier process of the VM, or nil if none is known. All have the same arguments.
func (v *VM) qemu() *qemuproc.Process {
	if v.lastQemu.Load() == nil && v.socketID() != "" {
		_, _ = v.findQemu() // a start reports the error
	}
	return v.lastQemu.Load()
}

// findQemu returns the current process of the VM.
func (v *VM) findQemu() (*qemuproc.Process, error) {
	qemu, err := qemuproc.Find(v.dir)
	if err == nil {
		v.lastQemu.Store(qemu)
	}
	return qemu, err
}

// machine returns what [VM.Prepare] has saved, as far as qemu has it. It is zero for most VMs.
func (v *VM) machine() (m vmspec.Machine, err error) {
	err = safefile.ReadJSON(v.path(machineFile), &m)
	return fit(m, v.qemu()), err
}

// fit corrects a description by qemu's arguments.
func fit(m vmspec.Machine, qemu *qemuproc.Process) vmspec.Machine {
	if qemu == nil {
		return m
	}
	switch {
	case !qemu.Uses(vmspec.RootDisk):
		m.Root = nil
	case m.Root == nil:
		m.Root = &vmspec.Root{Claim: "(unknown)"}
	case !qemu.Uses(vmspec.MemoryDisk):
		m.Root = new(*m.Root)
		m.Root.Suspend = nil
	}
	if !qemu.Uses(vmspec.FirmwareVars) {
		m.FirmwareVars = ""
	}
	if !qemu.TPM {
		m.TPMUser = 0
	}
	m.Screen, m.UEFI = qemu.Screen, qemu.Uses(vmspec.FirmwareCode)
	return m
}

// update returns the machine after another description. That can change the size and the image of the root disk, turn
// suspend off and on, and supply what is missing.
func (v *VM) update(old, asked vmspec.Machine) vmspec.Machine {
	m := asked
	m.FirmwareVars, m.TPMUser = cmp.Or(old.FirmwareVars, asked.FirmwareVars), cmp.Or(old.TPMUser, asked.TPMUser)
	if asked.Root == nil || !isRoot(v.files(), asked.Root) {
		m.Root = old.Root
	}
	if m.Root != nil && old.Root != nil {
		m.Root = new(*m.Root)
		m.Root.Suspend = cmp.Or(old.Root.Suspend, m.Root.Suspend)
		if asked.Root == nil || asked.Root.Suspend == nil {
			m.Root.Suspend = nil
		} else if m.Root.Suspend != nil {
			m.Root.Suspend = new(*m.Root.Suspend)
			m.Root.Suspend.OnRequest = asked.Root.Suspend.OnRequest
		}
	}
	return fit(m, v.qemu())
}

// isRoot reports whether a description is about the directory [vmspec.State].
func isRoot(dir diskfile.Dir, root *vmspec.Root) bool {
	volume, err := os.Readlink(dir.Path(vmspec.State))
	return err != nil || volume == root.Dir || filepath.Base(volume) == root.Persistent
}

// HasScreen reports whether the pod has asked for a screen.
func (v *VM) HasScreen() bool {
	m, _ := v.machine() // the arguments decide
	return m.Screen
}

// Needs reports whether the VM may need a disk, a CD or [vmspec.Image].
func (v *VM) Needs(file string) bool {
	qemu := v.qemu()
	if file != vmspec.Image {
		return qemu == nil || qemu.Uses(file)
	}
	if v.files().Has(vmspec.RootDisk) {
		return false
	}
	// A root disk that was made without the image does not refer to it.
	made := func(d qemuproc.Drive) bool { return d.ID == vmspec.RootDrive && v.files().Has(d.File) }
	return qemu == nil || v.files().Has(file) || !slices.ContainsFunc(qemu.Drives, made)
}

func suspends(m vmspec.Machine) bool { return m.Root != nil && m.Root.Suspend != nil }
