package podcgroup

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
)

// VM is the cgroup of a qemu process and its helpers, or of a keeper. It exists from [VM.Join] to [VM.Remove]. At
// other times, the methods do nothing. So a qemu that an earlier release has started keeps running without limits.
//
// Newer versions of Nomad start qemu in a cgroup of its task, and stop it through that. qemu then stays there, and that
// cgroup gets the limits. Otherwise, qemu is in the cgroup of Nomad itself, and moves to a new one below Parent.
type VM struct {
	Allocation string
	// Parent is the cgroup_parent of the Nomad client, or empty for Nomad's default.
	Parent string
	// Dir is a directory that a reboot empties. It has the [placement].
	Dir string
	// Cores are those of the client. Only [VM.Join] needs them.
	Cores Cores
}

// placement is where a qemu process is. It outlives the agent.
type placement struct {
	// Dirs has the directory for each of the controllers.
	Dirs map[string]string `json:"dirs"`
	// Own are the directories that qemu moves to. Nomad does not remove them.
	Own []string `json:"own,omitempty"`
	// V2 is true for cgroup v2.
	V2 bool `json:"v2,omitempty"`
	// EarlierKills counts the OOM kills of earlier processes in the same cgroup.
	EarlierKills uint64 `json:"earlierKills,omitempty"`
}

var controllers = []string{"cpu", "memory", "pids"}

// vmLeaf is the level that a cgroup of our own has in addition with v2. systemd turns off the controllers of a slice
// that none of its units needs, which would drop the limits. The kernel refuses that while a child passes them on.
const vmLeaf = "qemu"

const vmPrefix = "vm_"

// AllocationOfVM returns the allocation for the path of a cgroup that [VM.Join] has made, or "".
func AllocationOfVM(cgroup string) string {
	_, rest, _ := strings.Cut(cgroup, "/"+vmPrefix)
	return strings.TrimSuffix(rest, "/"+vmLeaf)
}

// place chooses the cgroups for a process with the given content of /proc/PID/cgroup.
func (c VM) place(current string, v2 bool) (placement, error) {
	p, name := placement{Dirs: map[string]string{}, V2: v2}, vmPrefix+c.Allocation
	own := path.Join("/", cmp.Or(c.Parent, "nomad"), name)
	if v2 {
		own = path.Join("/", cmp.Or(c.Parent, "nomad.slice"), name, vmLeaf)
	}
	for line := range strings.Lines(current) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		hierarchy, group, _ := strings.Cut(line, ":")
		has := strings.Split(hierarchy, ",")
		has = slices.DeleteFunc(has, func(name string) bool { return !slices.Contains(controllers, name) })
		switch {
		case v2 && hierarchy == "":
			has = controllers
		case v2:
			continue
		case hierarchy == "" || hierarchy == "name=systemd":
			// systemd finds the processes of Nomad's service here, and would move them back in the other hierarchies.
			hierarchy = cmp.Or(strings.TrimPrefix(hierarchy, "name="), "unified")
			if _, err := os.Stat(filepath.Join(memcgroup.Root, hierarchy, "cgroup.procs")); err != nil {
				continue
			}
		case len(has) == 0:
			continue
		}
		dir := filepath.Join(memcgroup.Root, hierarchy, group)
		if group == own || !strings.Contains(group, c.Allocation) {
			dir = filepath.Join(memcgroup.Root, hierarchy, own)
			p.Own = append(p.Own, dir)
		}
		for _, name := range has {
			p.Dirs[name] = dir
		}
	}
	if len(p.Dirs) < len(controllers) {
		return p, fmt.Errorf("the Nomad client has only the cgroup controllers %v: enable %v in its kernel",
			slices.Sorted(maps.Keys(p.Dirs)), controllers)
	}
	return p, nil
}

// Join puts a qemu that waits for its start into the cgroup.
func (c VM) Join(pid int) error {
	current, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	if err != nil {
		return err
	}
	p, err := c.place(string(current), unified())
	if err != nil {
		return err
	}
	p.EarlierKills = p.oomKills()
	data, err := json.Marshal(p)
	if err != nil {
		return err
	}
	if err := errors.Join(os.WriteFile(c.file()+".new", data, 0o600), os.Rename(c.file()+".new", c.file())); err != nil {
		return err
	}
	for _, dir := range p.Own {
		if err := errors.Join(os.MkdirAll(dir, 0o755), put(dir, "cgroup.procs", pid)); err != nil {
			return err
		}
	}
	if p.V2 {
		err = enable(strings.TrimPrefix(p.Dirs["cpu"], memcgroup.Root), controllers...)
	}
	return errors.Join(err, c.Cores.confineVM(pid, p))
}

// enable turns on controllers for a cgroup of v2.
func enable(name string, controllers ...string) (err error) {
	for i, char := range name {
		if char == '/' {
			dir := filepath.Join(memcgroup.Root, name[:i])
			err = errors.Join(err, put(dir, "cgroup.subtree_control", "+"+strings.Join(controllers, " +")))
		}
	}
	return err
}

func (c VM) file() string { return filepath.Join(c.Dir, ".vm-cgroup") }

// with calls f if the cgroup exists.
func (c VM) with(f func(placement) error) error {
	data, err := os.ReadFile(c.file())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	var p placement
	if err := json.Unmarshal(data, &p); err != nil {
		return err
	}
	return f(p)
}

// put writes to a file of a cgroup.
func put(dir, file string, value any) error {
	f, err := os.OpenFile(filepath.Join(dir, file), os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return err
	}
	_, err = fmt.Fprint(f, value)
	return errors.Join(err, f.Close())
}

// putSwap is [put] for a file that the kernel has only if it counts swap.
func putSwap(dir, file string, value int64) error {
	if err := put(dir, file, value); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Set changes the limits. That of memory is required. Otherwise, a limit of 0 is none, and 0 shares keep the weight.
func (c VM) Set(l vmlimits.Limits) error {
	return c.with(func(p placement) (err error) {
		limit := func(is bool, value int64, none string) any {
			if is {
				return value
			}
			return none
		}
		cpu, memory := p.Dirs["cpu"], p.Dirs["memory"]
		err = put(p.Dirs["pids"], "pids.max", limit(l.Processes > 0, l.Processes, "max"))
		if !p.V2 {
			const withSwap = "memory.memsw.limit_in_bytes" // never below the other limit
			if l.CPUShares > 0 {
				err = errors.Join(err, p.setWeight(l.CPUShares))
			}
			return errors.Join(err, put(cpu, "cpu.cfs_period_us", Period),
				put(cpu, "cpu.cfs_quota_us", limit(l.CPULimit > 0, Quota(l.CPULimit), "-1")),
				putSwap(memory, withSwap, -1), put(memory, "memory.limit_in_bytes", l.MemoryLimit),
				putSwap(memory, withSwap, l.MemoryLimit))
		}
		if l.CPUShares > 0 {
			err = errors.Join(err, p.setWeight(weight(l.CPUShares)))
		}
		quota := fmt.Sprint(limit(l.CPULimit > 0, Quota(l.CPULimit), "max"), " ", Period)
		return errors.Join(err, put(cpu, "cpu.max", quota), put(memory, "memory.max", l.MemoryLimit),
			putSwap(memory, "memory.swap.max", 0), put(memory, "memory.oom.group", 1))
	})
}

// LimitCPU changes only the CPU limit, in millicores, after [VM.Set]. It does nothing for 0.
func (c VM) LimitCPU(limit int64) error {
	return c.with(func(p placement) error {
		switch {
		case limit <= 0:
			return nil
		case p.V2:
			return put(p.Dirs["cpu"], "cpu.max", Quota(limit))
		}
		return put(p.Dirs["cpu"], "cpu.cfs_quota_us", Quota(limit))
	})
}

func (p placement) oomKills() uint64 {
	file := "memory.oom_control"
	if p.V2 {
		file = "memory.events"
	}
	kills, _ := memcgroup.OOMKills(filepath.Join(p.Dirs["memory"], file)) // none without the cgroup
	return kills
}

// OOMKilled reports whether the kernel has killed a process for lack of memory since [VM.Join]. Nomad may have removed
// a cgroup of its own after qemu's end. It then reports the kill itself.
func (c VM) OOMKilled() (killed bool, err error) {
	err = c.with(func(p placement) error { killed = p.oomKills() > p.EarlierKills; return nil })
	return killed, err
}

// Throttling has the counters of a CPU limit.
type Throttling struct {
	Periods, ThrottledPeriods uint64
	Throttled                 time.Duration
}

// Throttling reads the counters. They are 0 without a limit.
func (c VM) Throttling() (t Throttling, err error) {
	err = c.with(func(p placement) error {
		data, err := os.ReadFile(filepath.Join(p.Dirs["cpu"], "cpu.stat"))
		counts := map[string]uint64{}
		for line := range strings.Lines(string(data)) {
			var name string
			var n uint64
			if _, err := fmt.Sscan(line, &name, &n); err == nil {
				counts[name] = n
			}
		}
		nanoseconds := counts["throttled_time"] + 1000*counts["throttled_usec"] // v1 and v2
		t = Throttling{counts["nr_periods"], counts["nr_throttled"], time.Duration(nanoseconds)}
		return err
	})
	return t, err
}

// Remove deletes the cgroup, unless it is Nomad's. It fails with EBUSY while there are processes in it.
func (c VM) Remove() error {
	return c.with(func(p placement) error {
		dirs := p.Own
		if p.V2 && len(dirs) > 0 {
			dirs = append(dirs, filepath.Dir(dirs[0]))
		}
		for _, dir := range append(dirs, c.ownWeight(), c.file()) {
			if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		return nil
	})
}
