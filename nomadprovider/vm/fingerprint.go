package vm

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A fingerprint has everything that must be the same for a saved memory to fit. It is stored in volumes.
type fingerprint struct {
	// Definition is [vmspec.Suspend.Definition]. It also selects how the other fields are computed.
	Definition int `json:"definition,omitempty"`
	// Qemu is qemu's version.
	Qemu string `json:"qemu"`
	// CPU is missing in the memory of an earlier release.
	CPU *guestCPU `json:"cpu,omitempty"`
	// Devices is a checksum of qemu's arguments.
	Devices string `json:"devices"`
	// Guest is [vmspec.Suspend.Guest].
	Guest string `json:"guest"`
	// Disks has the size and the time of the last change of each disk, by path. The guest has cached their content.
	Disks map[string]string `json:"disks"`
}

// podOptions are the options of qemu whose values may change with the pod, because the guest does not see them. The
// key is the version of the definition.
var podOptions = map[int][]string{1: {"-name", "-netdev"}}

// fingerprint describes a VM whose guest does not run.
func (v *VM) fingerprint(p *process, q *qmp, s *vmspec.Suspend) (f fingerprint, err error) {
	var version struct {
		Qemu struct{ Major, Minor, Micro int }
	}
	if err := q.run("query-version", nil, &version); err != nil {
		return f, err
	}
	cpu, err := q.guestCPU()
	if err != nil {
		return f, err
	}
	f, err = v.describe(p.Process, s)
	f.CPU = cpu
	f.Qemu = fmt.Sprintf("%d.%d.%d", version.Qemu.Major, version.Qemu.Minor, version.Qemu.Micro)
	return f, err
}

// describe returns a fingerprint without qemu's version and the CPU.
func (v *VM) describe(qemu *qemuproc.Process, s *vmspec.Suspend) (fingerprint, error) {
	f := fingerprint{Definition: cmp.Or(s.Definition, vmdefinition.First), Guest: s.Guest, Disks: map[string]string{}}
	ignored, known := podOptions[f.Definition]
	if !known {
		return f, fmt.Errorf("the agent does not know version %d of the machine: upgrade the Nomad client", f.Definition)
	}
	devices := sha256.New()
	for i := 1; i < len(qemu.Args); i++ {
		if !slices.Contains(ignored, qemu.Args[i-1]) {
			fmt.Fprintf(devices, "%s\x00", strings.ReplaceAll(qemu.Args[i], v.dir, ""))
		}
	}
	f.Devices = fmt.Sprintf("%x", devices.Sum(nil))
	return f, v.forClaimFiles(qemu, func(path string, d qemuproc.Drive) error {
		info, err := statFile(path)
		if err == nil && d.File != vmspec.FirmwareVars { // the memory contains the variables
			f.Disks[d.File] = fmt.Sprintf("%d %d", info.Size(), info.ModTime().UnixNano())
		}
		return err
	})
}

// sealAge is how far [VM.sealDisks] dates the disks back.
const sealAge = 10 * time.Minute

// sealDisks gives the disks of a stopped guest a time of change that every file system and archive can store, and that
// no later write can leave: a whole second in the past. It returns when the storage has the disks and that time.
func (v *VM) sealDisks(qemu *qemuproc.Process) error {
	at := unix.NsecToTimeval(time.Now().Add(-sealAge).Truncate(time.Second).UnixNano())
	return v.forClaimFiles(qemu, func(path string, d qemuproc.Drive) error {
		if d.ReadOnly {
			return nil
		}
		return withFile(path, os.O_WRONLY, func(f *os.File) error {
			if err := f.Sync(); err != nil {
				return err
			}
			// An NFS server may allow this only to the owner. The file then has the server's time of the last write.
			if err := unix.Futimes(int(f.Fd()), []unix.Timeval{at, at}); err != nil && !errors.Is(err, os.ErrPermission) {
				return fmt.Errorf("set the time of %s: %w", filepath.Base(path), err)
			}
			return f.Sync()
		})
	})
}

// compare returns why the memory with this fingerprint does not fit a VM, or nil.
func (f fingerprint) compare(now fingerprint) error {
	switch was, is := cmp.Or(f.Definition, vmdefinition.First), cmp.Or(now.Definition, vmdefinition.First); {
	case was != is:
		return fmt.Errorf("the machine had version %d, and now has %d", was, is)
	case f.Qemu != now.Qemu:
		return fmt.Errorf("qemu had version %.20s, and now has %s", f.Qemu, now.Qemu)
	case f.CPU != nil && f.CPU.Model != now.CPU.Model:
		return fmt.Errorf("the CPU model was %.100q, and is now %q", f.CPU.Model, now.CPU.Model)
	case f.CPU != nil && !now.CPU.hasFeaturesOf(f.CPU):
		return errors.New("the CPU lacks features that it had")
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
