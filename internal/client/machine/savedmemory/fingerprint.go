package savedmemory

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A fingerprint has everything that must be the same for a saved memory to fit. It is stored in volumes.
type fingerprint struct {
	// Definition is [vmspec.Suspend.Definition]. It also selects how the other fields are computed.
	Definition int `json:"definition,omitempty"`
	// Qemu is qemu's version. It may differ, but decides how the arguments are spelled.
	Qemu string `json:"qemu"`
	// Machine is the versioned machine type. It is missing in the memory of an earlier release.
	Machine string `json:"machine,omitempty"`
	// CPU is missing in the memory of an earlier release.
	CPU *monitor.CPU `json:"cpu,omitempty"`
	// Devices is a checksum of qemu's arguments.
	Devices string `json:"devices"`
	// Canonical is the checksum of their [canonicalArgs]. It is missing if it equals Devices, and in the memory of an
	// earlier release.
	Canonical string `json:"canonical,omitempty"`
	// Guest is [vmspec.Suspend.Guest].
	Guest string `json:"guest"`
	// Disks has the size and the time of the last change of each disk, by path. The guest has cached their content.
	Disks map[string]string `json:"disks"`

	// kvm is true if the CPU depends on the version of Nomad. It is not stored.
	kvm bool
	// args is the input of the checksums. It is not stored.
	args []string
}

// podOptions are the options of qemu whose values may change with the pod, because the guest does not see them. The
// key is the version of the definition.
var podOptions = map[int][]string{1: {"-name", "-netdev"}, 2: {"-name", "-netdev"}, 3: {"-name", "-netdev"}}

// firmwareOptions depend on the client, and -action takes their place. Only a guest that boots reads them.
var firmwareOptions = []string{"-uuid", "-global", "-action"}

// argsOfDefinition returns those arguments of qemu that a memory of the given definition relies on.
func argsOfDefinition(args []string, definition int) (kept []string) {
	added := false // the argument is one that the first definition lacks
	for len(args) > 0 {
		n := 1
		if len(args) > 1 && (added || args[0] == "-append") { // the pod chooses the value, which may look like an option
			n = 2
		}
		switch {
		case len(args) > 1 && args[0] == "-device" && args[1] == vmdefinition.RandomSource:
			added, n = true, 2
		case args[0] == "-sandbox":
			added = false
		}
		if !added || definition > vmdefinition.First && !slices.Contains(firmwareOptions, args[0]) {
			kept = append(kept, args[:n]...)
		}
		args = args[n:]
	}
	return kept
}

// fingerprint describes a VM whose guest does not run.
func (m *Memory) fingerprint(s *vmspec.Suspend) (f fingerprint, err error) {
	version, err := m.qemu.Version(m.machine.Context())
	if err != nil {
		return f, err
	}
	cpu, err := m.qemu.CPU(m.machine.Context())
	if err != nil {
		return f, err
	}
	machineType, err := m.qemu.MachineType(m.machine.Context())
	if err != nil {
		return f, err
	}
	f, err = describe(m.dir, m.machine.Process, s)
	f.Qemu, f.CPU, f.Machine = version, cpu, machineType
	return f, err
}

// fingerprints returns the fingerprint of a saved memory, and the one of the VM to compare it with.
func (m *Memory) fingerprints(s *vmspec.Suspend, saved []byte) (then, now fingerprint, err error) {
	if json.Unmarshal(saved, &then) != nil {
		return then, now, errors.New("its description is damaged")
	}
	// The second definition has all devices of the first. The guest finds the others at its next boot.
	part := *s
	if part.Definition == vmdefinition.Second {
		part.Definition = min(part.Definition, max(then.Definition, vmdefinition.First))
	}
	if now, err = m.fingerprint(&part); err == nil {
		now.setArgs(respell(now.args, parseQemuVersion(now.Qemu), parseQemuVersion(then.Qemu)))
	}
	return then, now, err
}

// describe returns a fingerprint without qemu's version, the machine type and the CPU.
func describe(dir diskfile.Dir, qemu *qemuproc.Process, s *vmspec.Suspend) (fingerprint, error) {
	f := fingerprint{Definition: cmp.Or(s.Definition, vmdefinition.First), Guest: s.Guest, Disks: map[string]string{}}
	if _, known := podOptions[f.Definition]; !known {
		return f, fmt.Errorf("the agent does not know version %d of the machine: upgrade the Nomad client", f.Definition)
	}
	var args []string
	for _, arg := range argsOfDefinition(withoutSavedType(qemu.Args), f.Definition) {
		if len(args) > 0 && args[len(args)-1] == "-drive" {
			arg = strings.TrimSuffix(strings.TrimSuffix(arg, vmdefinition.OpenOnce), vmdefinition.Direct)
		}
		args = append(args, strings.ReplaceAll(arg, string(dir), ""))
	}
	f.kvm = qemu.Machine.KVM
	f.setArgs(args)
	return f, dir.ForClaimFiles(qemu, func(path string, d qemuproc.Drive) error {
		size, changed, err := statStored(path)
		if err == nil && d.File != vmspec.FirmwareVars { // the memory contains the variables
			f.Disks[d.File] = fmt.Sprintf("%d %d", size, changed.UnixNano())
		}
		return err
	})
}

func (f *fingerprint) setArgs(args []string) {
	ignored := podOptions[f.Definition]
	f.args, f.Devices, f.Canonical = args, checksumArgs(args, ignored), ""
	if sum := checksumArgs(canonicalArgs(withoutWrapper(args), f.kvm), ignored); sum != f.Devices {
		f.Canonical = sum
	}
}

// checksumArgs leaves out the program, and the values of the ignored options.
func checksumArgs(args, ignored []string) string {
	sum := sha256.New()
	for i := 1; i < len(args); i++ {
		if !slices.Contains(ignored, args[i-1]) {
			fmt.Fprintf(sum, "%s\x00", args[i])
		}
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// statStored returns the size and the time of the last change that the storage has for a file. The client's cache of a
// network file system can have others.
func statStored(path string) (size uint64, changed time.Time, err error) {
	var s unix.Statx_t
	err = safefile.With(path, os.O_RDONLY, func(f *os.File) error {
		return unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_SIZE|unix.STATX_MTIME, &s)
	})
	return s.Size, time.Unix(s.Mtime.Sec, int64(s.Mtime.Nsec)), err
}

// settleDisks returns when the storage has the disks of a stopped guest, and a later write would give them another
// time. Some file systems have only whole seconds, and do not keep a time that is set for an open file.
func (m *Memory) settleDisks() error {
	coarse := false
	err := m.dir.ForClaimFiles(m.machine.Process, func(path string, d qemuproc.Drive) error {
		if !d.ReadOnly {
			if err := safefile.With(path, os.O_WRONLY, (*os.File).Sync); err != nil {
				return err
			}
		}
		_, changed, err := statStored(path)
		coarse = coarse || changed.Nanosecond() == 0
		return err
	})
	if err == nil && coarse && !timeutil.Sleep(m.machine.Context(), time.Second) {
		return m.machine.Context().Err()
	}
	return err
}

// compare returns why the memory with this fingerprint does not fit a VM, or nil.
func (f fingerprint) compare(now fingerprint) error {
	var otherCPU error
	if f.CPU != nil { // The arguments name an emulated model. Versions of qemu give the same one other numbers.
		otherCPU = compareCPUs(f.CPU, now.CPU, now.kvm || f.Qemu == now.Qemu)
	}
	switch was, is := cmp.Or(f.Definition, vmdefinition.First), cmp.Or(now.Definition, vmdefinition.First); {
	case was != is:
		return fmt.Errorf("the machine had version %d, and now has %d", was, is)
	case f.Machine != "" && f.Machine != now.Machine:
		return fmt.Errorf("qemu %.20s had the machine type %.50q, and qemu %s has %q",
			f.Qemu, f.Machine, now.Qemu, now.Machine)
	case otherCPU != nil:
		return otherCPU
	case f.Devices != now.Devices && cmp.Or(f.Canonical, f.Devices) != cmp.Or(now.Canonical, now.Devices):
		return errors.New("the VM has other devices, or another amount of memory or CPUs")
	case f.Devices != now.Devices && now.kvm && f.CPU == nil:
		return errors.New("another version of Nomad can give the VM another CPU, and the former CPU is unknown")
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
