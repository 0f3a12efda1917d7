package savedmemory

import (
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// canonicalArgs returns qemu's command line as Nomad 1.6.3 would have written it. Other versions of the qemu driver
// have another monitor, name their drive, and do not force the CPU model with KVM. The guest sees only the CPU, which a
// [fingerprint] describes by itself. Paths in args must lack the directory of the task.
//
// The result is part of each definition of a machine, so it never changes.
func canonicalArgs(args []string, kvm bool) []string {
	const monitor, drive = "unix:/" + vmspec.DriverMonitor, "file=" + vmdefinition.UnusedDisk
	args = slices.Clone(args)
	for i := 1; i < len(args)-1; i++ {
		switch option, properties := args[i], strings.Split(args[i+1], ","); {
		case option == "-append": // the pod chooses the value
			i++
		case (option == "-monitor" || option == "-qmp") && properties[0] == monitor:
			args[i], args[i+1] = "-monitor", monitor+",server,nowait"
		case option == "-drive" && slices.Contains(properties, drive) && slices.Contains(properties, "if=none"):
			args[i+1] = drive + ",if=none"
		}
	}
	if !kvm {
		return args
	}
	// These follow the arguments of the job, which end with qemu's confinement.
	for _, last := range [][]string{{"-cpu", "host"}, {"-enable-kvm"}} {
		if at := len(args) - len(last); at > 0 && slices.Equal(args[at:], last) {
			args = args[:at]
		}
	}
	return append(args, "-enable-kvm", "-cpu", "host")
}
