// Package qemuargs has parts of the command line of qemu, for tests that start one without a job.
package qemuargs

import (
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Arguments of qemu, as in a job.
const (
	AsServer   = ",server=on,wait=off"
	Control    = " -chardev socket,id=control,path=" + vmspec.Control + AsServer + " -qmp chardev:control"
	Root       = " -S" + Control + Qcow2Drive + vmspec.RootDisk + ",id=root"
	Memory     = Qcow2Drive + vmspec.MemoryDisk + ",node-name=memory"
	Qcow2Drive = " -drive if=none,driver=qcow2,file.filename="
	Vars       = " -drive if=none,format=raw,file=" + vmspec.FirmwareVars
	Claim      = " -drive if=none,driver=raw,file.filename=local/vol-a.img"
)

// Added are arguments of the second definition.
const Added = " -device " + vmdefinition.RandomSource + " -device virtio-serial-pci,id=more"

// The arguments that Nomad 1.6.3 puts before those of a job, and with KVM behind them. DIR is the task's directory.
const (
	OldDriver = " -machine type=pc,accel=tcg -name unused.qcow2 -m 16M -drive file=local/unused.qcow2,if=none -nographic" +
		" -monitor unix:DIR/qm.sock,server,nowait -chardev socket,path=DIR/qa.sock,server,nowait,id=qga0" +
		" -device virtio-serial -device virtserialport,chardev=qga0,name=org.qemu.guest_agent.0"
	OldKVM = " -enable-kvm -cpu host"
)

// NewDriver emulates Nomad 1.11.2 and later.
var NewDriver = strings.NewReplacer("if=none", "if=none,id=image0", "-monitor", "-qmp").Replace(OldDriver)
