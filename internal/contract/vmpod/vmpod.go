// Package vmpod has what the programs know about the VM in which an ordinary pod can run.
//
// The runtime imports this package, so it must not import net.
package vmpod

import (
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
)

const (
	// Class is the built-in RuntimeClass.
	Class = "nomad-vm-pod"
	// Runtime is the name under which Docker knows nomad-kubelet's runtime for these pods.
	Runtime = "nomad-kubelet-vm"
	// Flag is then the runtime's first argument. The path of a kernel or [OwnKernel] follows without a space. An older
	// runtime passes the flag to runc, which refuses it.
	Flag = "--vm-kernel="
	// OwnKernel selects the client's own kernel at each boot.
	OwnKernel = "own"
)

// Install is the fix for a client that cannot run these pods.
const Install = "install what nomad-kubelet client-setup names on the Nomad client, and run it again (docs/pods/vm-pods.md)"

// DockerRuntime returns the entry of Docker's setting "runtimes" for [Runtime].
func DockerRuntime(program, kernel string) map[string]any {
	return map[string]any{"path": program, "runtimeArgs": []any{Flag + kernel}}
}

// CutFlag returns the value of [Flag], and the arguments after it. The value is empty if args lacks the flag.
func CutFlag(args []string) (kernel string, rest []string) {
	if len(args) > 0 {
		if kernel, ok := strings.CutPrefix(args[0], Flag); ok {
			return kernel, args[1:]
		}
	}
	return "", args
}

// GuestMB returns the memory of the VM. Linux, the guest program and runc need the part beyond the containers'.
func GuestMB(p podkernel.Pod) int64 { return p.MemoryMB + 112 + p.MemoryMB/50 }

// TranslatedMB is the buffer for the translated code of an emulated VM.
const TranslatedMB = 48

// FileThreads is how many requests virtiofsd serves at once.
const FileThreads = 16

// CachedFiles is how many files of the client a guest keeps in its caches. Each takes about 2 KiB on the client.
const CachedFiles = 16 << 10

// Limits returns the limits on the client: of memory in bytes, and of processes and threads. With KVM, the first is that
// of the containers, the overhead of [Class], and 3 percent for the tables of pages in the guest and on the client.
func Limits(p podkernel.Pod, kvm bool) (memory, processes int64) {
	const programsMB, keeperThreads = 144, 128
	m := vmlimits.Machine{MemoryMB: GuestMB(p), CPUs: p.CPUs, KVM: true}
	if memory = m.MemoryMB + programsMB + p.MemoryMB/100; !kvm {
		memory += 2 * TranslatedMB
	}
	return memory << 20, m.Threads() + FileThreads + keeperThreads
}
