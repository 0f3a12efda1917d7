package vm

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A fingerprint has everything that must be the same for a saved memory to fit. It is stored in volumes.
type fingerprint struct {
	// Qemu is qemu's version.
	Qemu string `json:"qemu"`
	// Devices is a checksum of qemu's arguments.
	Devices string `json:"devices"`
	// Guest is [vmspec.Suspend.Guest].
	Guest string `json:"guest"`
	// Disks has the size and the time of the last change of each disk, by path. The guest has cached their content.
	Disks map[string]string `json:"disks"`
}

// podOptions are the options of qemu whose values may change with the pod, because the guest does not see them.
var podOptions = []string{"-name", "-netdev"}

// fingerprint describes a VM whose guest does not run.
func (v *VM) fingerprint(p *process, q *qmp, s *vmspec.Suspend) (f fingerprint, err error) {
	var version struct {
		Qemu struct{ Major, Minor, Micro int }
	}
	if err := q.run("query-version", nil, &version); err != nil {
		return f, err
	}
	qemu, err := procfs.NewProc(p.pid)
	if err != nil {
		return f, err
	}
	args, err := qemu.CmdLine()
	if err != nil {
		return f, err
	}
	devices := sha256.New()
	for i := 1; i < len(args); i++ {
		if !slices.Contains(podOptions, args[i-1]) {
			fmt.Fprintf(devices, "%s\x00", strings.ReplaceAll(args[i], v.dir, ""))
		}
	}
	f = fingerprint{
		Qemu:    fmt.Sprintf("%d.%d.%d", version.Qemu.Major, version.Qemu.Minor, version.Qemu.Micro),
		Devices: fmt.Sprintf("%x", devices.Sum(nil)), Guest: s.Guest, Disks: map[string]string{},
	}
	for _, disk := range append([]string{vmspec.RootDisk, vmspec.MemoryDisk}, s.Disks...) {
		info, err := os.Stat(v.absolute(disk))
		if err != nil {
			return f, err
		}
		f.Disks[disk] = fmt.Sprintf("%d %d", info.Size(), info.ModTime().UnixNano())
	}
	return f, nil
}

// compare returns why the memory with this fingerprint does not fit a VM, or nil.
func (f fingerprint) compare(now fingerprint) error {
	switch {
	case f.Qemu != now.Qemu:
		return fmt.Errorf("qemu had version %.20s, and now has %s", f.Qemu, now.Qemu)
	case f.Devices != now.Devices:
		return errors.New("the VM has other devices, or another amount of memory or CPUs")
	case f.Guest != now.Guest:
		return errors.New("the container has another command or other mounts")
	}
	for _, disk := range slices.Sorted(maps.Keys(now.Disks)) {
		if f.Disks[disk] != now.Disks[disk] {
			return fmt.Errorf("disk %s has changed", filepath.Base(disk))
		}
	}
	return nil
}
