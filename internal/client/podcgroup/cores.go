package podcgroup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/utils/cpuset"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
)

// Cores keeps the pods of a Nomad client off the cores that other jobs have reserved. Nomad does that only for the
// cgroups that it knows, and with some versions only for the first process of a container.
//
// It is a directory with links to cgroups. [sharedLink] leads to Nomad's cpuset of the other cores. The cgroups behind
// the remaining links get copies of that set. Without [sharedLink], the methods change nothing.
type Cores string

const (
	coresRoot  = "/run/nomad-kubelet/cores"
	sharedLink = ".shared"
)

// CoresOf returns the cores of the client with the given directory of allocations.
func CoresOf(allocations string) Cores {
	var st unix.Stat_t
	if unix.Stat(allocations, &st) != nil {
		return ""
	}
	return Cores(fmt.Sprintf("%s/%d-%d", coresRoot, st.Dev, st.Ino)) // several paths can lead there
}

func (c Cores) path(name string) string { return filepath.Join(string(c), name) }

// effective returns the cores of a cgroup. The set is empty if there is no such cgroup.
func effective(dir string) cpuset.CPUSet {
	text, err := os.ReadFile(filepath.Join(dir, "cpuset.cpus.effective"))
	if err != nil {
		text, _ = os.ReadFile(filepath.Join(dir, "cpuset.effective_cpus")) // that of v1
	}
	set, _ := cpuset.Parse(strings.TrimSpace(string(text))) // the kernel writes valid lists
	return set
}

func (c Cores) shared() cpuset.CPUSet {
	if c == "" {
		return cpuset.New()
	}
	return effective(c.path(sharedLink))
}

// cpusetOf returns the directory with the cpuset of a process, or "".
func cpusetOf(pid int) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // empty if the process has ended
	for line := range strings.Lines(string(text)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if slices.Contains(strings.Split(f[1], ","), "cpuset") || f[1] == "" && unified() {
			return filepath.Join(memcgroup.Root, f[1], f[2])
		}
	}
	return ""
}

// ConfineContainer gives the shared cores to a container that is created, from now on. pid is its first process.
// assigned is the list of cores in its specification. If that omits a shared core, it is the operator's choice and stays.
func (c Cores) ConfineContainer(id string, pid int, assigned string) error {
	shared, dir := c.shared(), cpusetOf(pid)
	own, err := cpuset.Parse(assigned)
	// The shared cpuset can be the agent's, and is then missing between two agents. The next one follows the link.
	_, noLink := os.Lstat(c.path(sharedLink))
	chosen := !own.IsEmpty() && (shared.IsEmpty() || !shared.IsSubsetOf(own))
	if err != nil || c == "" || noLink != nil || !strings.Contains(dir, id) || chosen {
		return err
	}
	return c.add(id, dir)
}

// add makes a cgroup follow the shared cores until it is removed.
func (c Cores) add(name, dir string) error {
	return errors.Join(c.link(name, dir), copyCores(c.shared(), dir))
}

func (c Cores) link(name, dir string) error {
	if old, _ := os.Readlink(c.path(name)); old == dir { // empty without a link
		return nil
	}
	next := fmt.Sprint(string(c), ".", os.Getpid(), name)
	return errors.Join(os.Symlink(dir, next), os.Rename(next, c.path(name)))
}

func copyCores(shared cpuset.CPUSet, dir string) error {
	if now := effective(dir); shared.IsEmpty() || now.IsEmpty() || now.Equals(shared) {
		return nil
	}
	return put(dir, "cpuset.cpus", shared)
}

// confineVM is for the process that [VM.Join] has placed. With v1, it can join Nomad's own cpuset.
func (c Cores) confineVM(pid int, p placement) error {
	switch {
	case c.shared().IsEmpty():
		return nil
	case !p.V2:
		if dir, _ := os.Readlink(c.path(sharedLink)); dir == cpusetOf(pid) { // a move takes time
			return nil
		}
		return put(c.path(sharedLink), "cgroup.procs", pid)
	case len(p.Own) == 0: // it is in Nomad's cgroup of the task
		return nil
	}
	dir := p.Own[0]
	if err := enable(strings.TrimPrefix(dir, memcgroup.Root), "cpuset"); err != nil {
		return err
	}
	return c.add(fmt.Sprint(vmPrefix, pid), dir)
}

// callsCgroup has the calls of runsc for all sandboxes, with v2.
const callsCgroup = "/nomad.slice/runsc_calls"

// CallerProcs returns the files through which a process leaves the limits of its pod, but not the shared cores.
func (c Cores) CallerProcs() []string {
	dir := filepath.Join(memcgroup.Root, callsCgroup)
	if unified() && !c.shared().IsEmpty() && os.MkdirAll(dir, 0o755) == nil && c.add(path.Base(dir), dir) == nil {
		return []string{filepath.Join(dir, "cgroup.procs")}
	}
	return ownProcs()
}

// findShared chooses Nomad's cpuset among the results of assume.SharedCores. The set is empty if there is none.
func findShared(candidates []string) (dir string, shared cpuset.CPUSet) {
	for _, name := range candidates {
		dir = filepath.Join(memcgroup.Root, name)
		if shared = effective(dir); !shared.IsEmpty() {
			break
		}
	}
	return dir, shared
}

// Find makes the result of [findShared] known to the runtime.
func (c Cores) Find(candidates []string) error {
	dir, shared := findShared(candidates)
	if shared.IsEmpty() {
		return fmt.Errorf("none of the cgroups %v has a cpuset: enable that controller, and with cgroup v1 begin "+
			"Nomad's cgroup_parent with a slash", candidates)
	}
	if err := os.MkdirAll(string(c), 0o700); err != nil {
		return err
	}
	return c.link(sharedLink, dir)
}

// Follow keeps the copies up to date until ctx ends. It calls warn when there is a new error.
func (c Cores) Follow(ctx context.Context, candidates []string, warn func(error)) {
	const tidyEvery = 30
	root := memcgroup.Root
	if !unified() {
		root = filepath.Join(root, "cpuset")
	}
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	var last cpuset.CPUSet
	var warned string
	for tick, all := 0, cpuset.New(); ctx.Err() == nil; tick++ {
		var err error
		shared, tidy := c.shared(), tick%tidyEvery == 0
		if tidy || shared.IsEmpty() {
			err = c.Find(candidates)
			shared, all = c.shared(), effective(root)
		}
		// systemd resets the cpusets of containers at any time, so one copy is not enough while a core is reserved.
		if tidy || !shared.Equals(last) || !shared.Equals(all) {
			last, err = shared, errors.Join(err, c.copyAll(shared))
		}
		if err != nil && err.Error() != warned {
			warn(err)
		}
		warned = fmt.Sprint(err)
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}

// copyAll also deletes the links to cgroups that are gone.
func (c Cores) copyAll(shared cpuset.CPUSet) (err error) {
	links, _ := os.ReadDir(string(c)) // [Cores.Find] reports the error
	for _, link := range links {
		if link.Name() == sharedLink {
			continue
		}
		dir := c.path(link.Name())
		failed := copyCores(shared, dir)
		if _, gone := os.Stat(dir); errors.Is(gone, fs.ErrNotExist) {
			failed = os.Remove(dir)
		}
		err = errors.Join(err, failed)
	}
	return err
}
