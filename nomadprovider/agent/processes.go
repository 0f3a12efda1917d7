package agent

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// processUsage returns the resource usage of a process. It does not set the fields Memory and WorkingSet.
func processUsage(pid int) (u agentapi.Usage, err error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return u, err
	}
	stat, err := p.Stat()
	if err != nil {
		return u, err
	}
	status, err := p.NewStatus()
	if err != nil {
		return u, err
	}
	return agentapi.Usage{
		ID: fmt.Sprintf("%d-%d", pid, stat.Starttime), At: time.Now(), CPU: nanoseconds(stat.CPUTime()),
		RSS: uint64(stat.ResidentMemory()), Swap: &status.VmSwap, Faults: uint64(stat.MinFlt + stat.MajFlt),
		MajorFaults: uint64(stat.MajFlt),
	}, nil
}

// interfacesOf returns the interfaces in the network namespace of a process, except loopback.
func interfacesOf(pid int) ([]agentapi.Interface, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return nil, err
	}
	all, err := p.NetDev()
	if err != nil {
		return nil, err
	}
	var out []agentapi.Interface
	for _, i := range all {
		if i.Name != "lo" {
			out = append(out, agentapi.Interface{
				Name: i.Name,
				Rx:   agentapi.Traffic{Bytes: i.RxBytes, Packets: i.RxPackets, Errors: i.RxErrors, Dropped: i.RxDropped},
				Tx:   agentapi.Traffic{Bytes: i.TxBytes, Packets: i.TxPackets, Errors: i.TxErrors, Dropped: i.TxDropped},
			})
		}
	}
	slices.SortFunc(out, func(a, b agentapi.Interface) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// machineUsage returns the usage of this machine. dir is a directory on the file system of Nomad's allocations.
func machineUsage(dir string) (m agentapi.Machine, err error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return m, err
	}
	stat, err := proc.Stat()
	if err != nil {
		return m, err
	}
	memory, err := proc.Meminfo()
	if err != nil {
		return m, err
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(dir, &disk); err != nil {
		return m, fmt.Errorf("read the size of the file system at %s: %w", dir, err)
	}
	c, block := stat.CPUTotal, uint64(disk.Bsize)
	m = agentapi.Machine{
		Boot: fmt.Sprint(stat.BootTime), At: time.Now(), CPU: nanoseconds(c.User + c.Nice + c.System + c.IRQ + c.SoftIRQ),
		CPUs: len(stat.CPU),
		Disk: disk.Blocks * block, DiskUsed: (disk.Blocks - disk.Bfree) * block, DiskFree: disk.Bavail * block,
	}
	if memory.MemTotalBytes != nil && memory.MemAvailableBytes != nil {
		m.Memory, m.Available = *memory.MemTotalBytes, *memory.MemAvailableBytes
	}
	return m, nil
}

func nanoseconds(seconds float64) uint64 { return uint64(seconds * float64(time.Second)) }
