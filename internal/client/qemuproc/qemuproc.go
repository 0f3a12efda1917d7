// Package qemuproc finds the qemu process of a VM, and reads the machine from its arguments. They are fixed in the job,
// so a pod's author cannot change them.
package qemuproc

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A Process is the qemu of a VM.
type Process struct {
	PID  int
	Args []string
	// Jailed is true if qemu has opened its disks, and has changed its root directory.
	Jailed      bool
	Drives      []Drive
	TPM, Screen bool
	// Control is true if qemu has the socket [vmspec.Control].
	Control bool
	// Kernel is true if qemu loads the system itself, and UEFI if the firmware is not the BIOS.
	Kernel, UEFI bool
	// Emulated is true if the arguments ask for emulation.
	Emulated bool
	// Machine has no memory if the arguments name it in another way than a job does.
	Machine vmlimits.Machine
}

// A Drive is a file that qemu opens as root.
type Drive struct {
	ID string
	// File is absolute, or relative to the task's directory.
	File string
	// Raw is true if qemu does not interpret the content.
	Raw      bool
	ReadOnly bool
	// Claim is true for the disk of a claim that the guest mounts.
	Claim bool
	// Direct is true if qemu opens the file with O_DIRECT.
	Direct bool
}

// Uses reports whether a file is one of the drives.
func (p *Process) Uses(file string) bool {
	return slices.ContainsFunc(p.Drives, func(d Drive) bool { return d.File == file })
}

// HasOpen reports whether qemu has a descriptor of the file.
func (p *Process) HasOpen(file fs.FileInfo) bool {
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.PID)) // the pattern is valid
	return slices.ContainsFunc(descriptors, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && os.SameFile(info, file)
	})
}

// ErrNotFound means that qemu has not been started yet, or has ended.
var ErrNotFound = errors.New("the VM has no qemu process")

// Find returns the qemu in the directory of a task. Its sockets cannot tell the process: a qemu that waits accepts only
// the connection that starts it. A container can imitate the arguments, but not the working directory.
func Find(dir string) (*Process, error) {
	all, err := procfs.AllProcs()
	if err != nil {
		return nil, err
	}
	for _, proc := range all {
		jailed := worksIn(proc, filepath.Join(dir, vmspec.Jail))
		if !jailed && !worksIn(proc, dir) {
			continue
		}
		args, err := proc.CmdLine()
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ESRCH) {
			return nil, err
		}
		if slices.ContainsFunc(args, func(arg string) bool { return properties(arg)["path"] == vmspec.Start }) {
			p := Parse(args)
			p.PID, p.Jailed = proc.PID, jailed
			return p, nil
		}
	}
	return nil, ErrNotFound
}

func worksIn(proc procfs.Proc, dir string) bool {
	// The name comes first, because the file system of another process may hang.
	if name, err := proc.Cwd(); err != nil || filepath.Base(name) != filepath.Base(dir) {
		return false
	}
	have, haveErr := os.Stat(fmt.Sprintf("/proc/%d/cwd", proc.PID))
	want, wantErr := os.Stat(dir)
	return haveErr == nil && wantErr == nil && os.SameFile(have, want)
}

// Parse reads a command line that Nomad has made from the job of a VM.
func Parse(args []string) *Process {
	p := &Process{Args: args, Machine: vmlimits.Machine{CPUs: 1}}
	for i := 1; i < len(args)-1; i++ {
		switch args[i] {
		case "-append": // the pod chooses the value, which may look like an option
			i++
		case "-m": // the last one counts, as for -smp
			p.Machine.MemoryMB, _ = strconv.ParseInt(strings.TrimSuffix(args[i+1], "M"), 10, 64)
		case "-smp":
			count, _, _ := strings.Cut(args[i+1], ",")
			p.Machine.CPUs, _ = strconv.ParseInt(count, 10, 64)
		case "-machine":
			if accelerator, ok := properties(args[i+1])["accel"]; ok {
				p.Machine.KVM, p.Emulated = accelerator == "kvm", accelerator == "tcg"
			}
		case "-chardev":
			p.Control = p.Control || properties(args[i+1])["path"] == vmspec.Control
		case "-kernel":
			p.Kernel = true
		case "-tpmdev":
			p.TPM = true
		case "-vnc":
			p.Screen = true
		case "-drive":
			d := properties(args[i+1])
			p.UEFI = p.UEFI || d["if"] == "pflash"
			p.Drives = append(p.Drives, Drive{
				ID: d["id"], File: cmp.Or(d["file.filename"], d["file"]), ReadOnly: d["readonly"] == "on",
				Raw: cmp.Or(d["driver"], d["format"]) == "raw", Claim: d["driver"] == "raw",
				Direct: d["file.cache.direct"] == "on",
			})
		}
	}
	return p
}

// properties splits the value of an option. Two commas mean one in a value.
func properties(list string) map[string]string {
	out := map[string]string{}
	for property := range strings.SplitSeq(strings.ReplaceAll(list, ",,", "\x00"), ",") {
		key, value, _ := strings.Cut(property, "=")
		out[key] = strings.ReplaceAll(value, "\x00", ",")
	}
	return out
}
