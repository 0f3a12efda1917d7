// Package cgroupof reads and changes the limits of a process for tests, with cgroup v1 and v2.
package cgroupof

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A Cgroup has the directory of each controller.
type Cgroup map[string]string

// V2 reports whether the machine has cgroup v2.
func V2() bool {
	_, err := os.Stat("/sys/fs/cgroup/cgroup.controllers")
	return err == nil
}

// Process returns the cgroup of a process, for the controllers cpu, memory and pids.
func Process(t testing.TB, pid int) Cgroup {
	t.Helper()
	c := Cgroup{}
	for line := range strings.Lines(read(t, fmt.Sprintf("/proc/%d/cgroup", pid))) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		for _, name := range []string{"cpu", "memory", "pids"} {
			if V2() && f[1] == "" || slices.Contains(strings.Split(f[1], ","), name) {
				c[name] = filepath.Join("/sys/fs/cgroup", f[1], f[2])
			}
		}
	}
	return c
}

func read(t testing.TB, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(data))
}

// file returns the path of a file that has one name with v1, and another with v2.
func (c Cgroup) file(v1, v2 string) string {
	if V2() {
		v1 = v2
	}
	controller, _, _ := strings.Cut(v1, ".")
	return filepath.Join(c[controller], v1)
}

// Limits are the limits of a cgroup. -1 means none.
type Limits struct{ MilliCPU, MemoryMB, Processes int64 }

func (c Cgroup) number(t testing.TB, v1, v2 string, unit int64) (n int64) {
	t.Helper()
	if _, err := fmt.Sscan(read(t, c.file(v1, v2)), &n); err != nil || n < 0 || n > 1<<62 {
		return -1
	}
	return n / unit
}

// CPUAndMemory reads these two of the [Limits].
func (c Cgroup) CPUAndMemory(t testing.TB) (milliCPU, memoryMB int64) {
	t.Helper()
	return c.number(t, "cpu.cfs_quota_us", "cpu.max", 100), c.number(t, "memory.limit_in_bytes", "memory.max", 1<<20)
}

// Limits reads the limits.
func (c Cgroup) Limits(t testing.TB) Limits {
	t.Helper()
	cpu, memory := c.CPUAndMemory(t)
	return Limits{MilliCPU: cpu, MemoryMB: memory, Processes: c.number(t, "pids.max", "pids.max", 1)}
}

// Weight returns the CPU shares or the CPU weight.
func (c Cgroup) Weight(t testing.TB) string {
	t.Helper()
	return read(t, c.file("cpu.shares", "cpu.weight"))
}

// Squeeze lowers the memory limit. With v1, it fails if the processes use more.
func (c Cgroup) Squeeze(megabytes int) error {
	return os.WriteFile(c.file("memory.limit_in_bytes", "memory.max"), fmt.Append(nil, megabytes<<20), 0)
}

// Left returns the directories that still exist.
func (c Cgroup) Left() (dirs []string) {
	for _, dir := range c {
		if _, err := os.Stat(dir); err == nil {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}
