// Package vmlimits describes the limits of a VM's processes: qemu and its helpers. It is pure.
//
// While qemu saves or loads the memory, it has no CPU limit, and at least the weight of 1,024 shares. The guest's sync
// before a save is limited.
package vmlimits

import "github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"

// OverheadMB is the memory that is reserved for qemu in addition to the guest's, in MiB. Nomad makes an argument of qemu
// from the sum, so it belongs to the definition of a machine.
const OverheadMB = 128

// The minimum and maximum memory of a guest, in MiB.
const (
	// Linux needs more than 16 MiB to boot (arch/x86/Kconfig, PHYSICAL_START).
	LeastMemoryMB = 17
	// With 32 MiB, OVMF hangs without a word.
	LeastUEFIMemoryMB = 48
	// Nomad's qemu driver allows at most 4000000 MiB for the whole task (drivers/qemu/driver.go, StartTask).
	MostMemoryMB = 4000000 - OverheadMB
)

// Limits is what only the pod and its virtual node tell. It travels with the pod's files, because a job never changes.
// The memory limit is not set: it follows from the [Machine].
type Limits struct {
	runtimespec.Resources
	// Processes is the most processes and threads, or 0 for no limit.
	Processes int64 `json:"processes,omitempty"`
}

// Machine is what qemu's overhead depends on.
type Machine struct {
	MemoryMB, CPUs int64
	// KVM is false for a VM that is emulated, or may be.
	KVM bool
}

// MemoryLimitMB returns the memory limit, which a guest cannot reach by using all its memory.
func (m Machine) MemoryLimitMB() int64 {
	const (
		// qemu's heap, video memory and qcow2 caches, swtpm, and enough page cache for the disks to work
		base = 256
		// stacks, virtio queues, and KVM's state or the emulated TLB
		perCPU = 8
		// The page tables of qemu and of KVM, and KVM's reverse map, each take 8 bytes for a page of 4 KiB. The bitmaps
		// for a suspend take less. This is more than twice their sum.
		tables = 64
		// The buffer of translated code (DEFAULT_CODE_GEN_BUFFER_SIZE in tcg/region.c), and its indexes.
		emulation = 1024 + 192
	)
	limit := m.MemoryMB + base + m.CPUs*perCPU + m.MemoryMB/tables
	if !m.KVM {
		limit += emulation
	}
	return limit
}

// Threads returns the lowest limit of processes and threads with which the VM works. qemu aborts if it cannot start a
// thread. It has up to 64 for the disks, one for each CPU, and a few more. swtpm may have 16.
func (m Machine) Threads() int64 { return 128 + m.CPUs }
