package savedmemory

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

var errNeedsKVM = errors.New("its saved memory needs KVM, which the Nomad client lacks. Repair KVM, and delete the pod. " +
	"To drop the memory and boot from the disk, set the pod's annotation nomad-kubelet.io/vm-on-stop to shutdown")

// kvmFeatures is the word of CPUID in which KVM names its services.
const kvmFeatures = "40000001.0.EAX"

// CheckAccelerator returns an error if a qemu that waits would emulate, although its memory was saved with KVM.
// A boot would lose that memory, and a client often lacks KVM only for a while.
func CheckAccelerator(dir diskfile.Dir, qemu *qemuproc.Process) error {
	if !qemu.Emulated {
		return nil
	}
	var then fingerprint
	if saved, err := safefile.ReadSmall(dir.Path(diskfile.SavedFile)); err != nil || json.Unmarshal(saved, &then) != nil {
		return nil // [Memory.Resume] reports a damaged one
	}
	if then.CPU != nil {
		if then.CPU.Features[kvmFeatures] != 0 {
			return errNeedsKVM
		}
		return nil
	}
	// The memory of an earlier release shows the accelerator only in its checksum.
	withKVM := *qemu
	withKVM.Args, withKVM.Machine.KVM, withKVM.Drives = slices.Clone(qemu.Args), true, nil
	if i := slices.Index(withKVM.Args, "-machine") + 1; i > 0 && i < len(withKVM.Args) { // the first is the driver's
		withKVM.Args[i] = strings.Replace(withKVM.Args[i], "accel=tcg", "accel=kvm", 1)
	}
	now, err := describe(dir, &withKVM, &vmspec.Suspend{Definition: then.Definition})
	if err == nil && cmp.Or(then.Canonical, then.Devices) == cmp.Or(now.Canonical, now.Devices) {
		return errNeedsKVM
	}
	return nil
}
