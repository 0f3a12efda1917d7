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

// CheckAccelerator returns an error if a qemu that waits would have the arguments of the saved memory with KVM, but
// emulates. A boot would lose that memory, and a client often lacks KVM only for a while.
func CheckAccelerator(dir diskfile.Dir, qemu *qemuproc.Process) error {
	if !qemu.Emulated {
		return nil
	}
	var then fingerprint
	if saved, err := safefile.ReadSmall(dir.Path(diskfile.SavedFile)); err != nil || json.Unmarshal(saved, &then) != nil {
		return nil // [Memory.Resume] reports a damaged one
	}
	withKVM := *qemu
	withKVM.Args, withKVM.Machine.KVM, withKVM.Drives = slices.Clone(qemu.Args), true, nil
	for i := len(qemu.Args) - 1; i > 0; i-- { // the last one counts
		if rest, emulates := strings.CutSuffix(qemu.Args[i], ",accel=tcg"); emulates && qemu.Args[i-1] == "-machine" {
			withKVM.Args[i] = rest + ",accel=kvm"
			break
		}
	}
	now, err := describe(dir, &withKVM, &vmspec.Suspend{Definition: then.Definition})
	if err == nil && cmp.Or(then.Canonical, then.Devices) == cmp.Or(now.Canonical, now.Devices) {
		return errNeedsKVM
	}
	return nil
}
