package machine

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// limitsFile has the VM's [vmlimits.Limits]. An earlier release of nomad-kubelet sends none. The VM then has only a
// memory limit.
const limitsFile = "local/.k8s/limits"

// stillShares is the lowest CPU weight while the guest stands still. With the weight of a small request, a save on a
// busy client would outlast the grace period.
const stillShares = 1024

const mebibyte = 1 << 20

// Limits has the cgroup of a VM, which its qemu processes use one after the other. The phase decides which limits
// apply, and a guest never runs without all of them.
//
// [Waiting] has no CPU limit, so that a saved memory loads in a time that does not depend on it. [Saving] has none,
// because the grace period runs. It has room for a copy of the memory in the page cache, which the kernel cannot take
// back until slow storage has it.
type Limits struct {
	Dir diskfile.Dir
	// Cgroup is nil if qemu has no limits.
	Cgroup *podcgroup.VM
	Log    hclog.Logger

	// mu is held while the limits change. phase is the one that they are for.
	mu    sync.Mutex
	phase Phase
}

// Set saves the limits, unless the VM has some: it cannot be resized. They apply at once to a qemu that has a
// cgroup, and otherwise from the next start.
func (c *Limits) Set(l vmlimits.Limits, find func() *qemuproc.Process) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l == (vmlimits.Limits{}) || c.Dir.Has(limitsFile) {
		return nil
	}
	if err := safefile.WriteJSON(c.Dir.Path(limitsFile), l); err != nil {
		return err
	}
	if qemu := find(); qemu != nil {
		return c.apply(qemu)
	}
	return nil
}

// of returns the limits for a qemu whose guest runs.
func (c *Limits) of(qemu *qemuproc.Process) (l vmlimits.Limits, err error) {
	if qemu.Machine.MemoryMB == 0 {
		return l, errors.New("qemu's option -m is not a number of MiB")
	}
	l.MemoryRequest = qemu.Machine.MemoryMB * mebibyte
	err = safefile.ReadJSON(c.Dir.Path(limitsFile), &l)
	l.MemoryLimit = qemu.Machine.MemoryLimitMB() * mebibyte
	if l.Processes > 0 {
		l.Processes = max(l.Processes, qemu.Machine.Threads())
	}
	return l, err
}

// apply needs c.mu.
func (c *Limits) apply(qemu *qemuproc.Process) error {
	if c.Cgroup == nil {
		return nil
	}
	l, err := c.of(qemu)
	if c.phase == Waiting || c.phase == Saving {
		l.CPULimit = 0
		if l.CPUShares > 0 { // otherwise, nothing would restore the weight
			l.CPUShares = max(l.CPUShares, stillShares)
		}
	}
	if c.phase == Saving {
		l.MemoryLimit += qemu.Machine.MemoryMB * mebibyte
	}
	if err == nil {
		err = c.Cgroup.Set(l)
	}
	if err != nil {
		return fmt.Errorf("set the limits of qemu: %w", err)
	}
	return nil
}

// Enter sets the limits for what qemu does next.
func (c *Limits) Enter(qemu *qemuproc.Process, next Phase) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.phase = next
	return c.apply(qemu)
}

// Join gives a waiting qemu its limits. It has not allocated the guest's memory yet.
func (c *Limits) Join(qemu *qemuproc.Process) error {
	if c.Cgroup == nil {
		return nil
	}
	if err := c.Cgroup.Join(qemu.PID); err != nil {
		return fmt.Errorf("move qemu to its cgroup: %w", err)
	}
	next := Running
	if qemu.Uses(vmspec.RootDisk) {
		next = Waiting
	}
	if err := c.Enter(qemu, next); err != nil {
		return err
	}
	return c.setOOMScore(qemu)
}

// setOOMScore gives qemu the score of a container. With that of Nomad's service, the kernel may never kill it, and it
// would hang at its memory limit.
func (c *Limits) setOOMScore(qemu *qemuproc.Process) error {
	var host unix.Sysinfo_t
	l, err := c.of(qemu)
	if err := errors.Join(err, unix.Sysinfo(&host)); err != nil {
		return err
	}
	score := podcgroup.OOMScore(&l.Resources, int64(host.Totalram)*int64(host.Unit))
	err = os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", qemu.PID), []byte(strconv.Itoa(score)), 0)
	if errors.Is(err, fs.ErrPermission) {
		return nil // a lower score needs CAP_SYS_RESOURCE, which a nested client can lack
	}
	return err
}

// OOMKilled reports whether the kernel has killed the latest qemu or a helper of it for lack of memory.
func (c *Limits) OOMKilled() bool {
	if c.Cgroup == nil {
		return false
	}
	killed, err := c.Cgroup.OOMKilled()
	if err != nil {
		c.Log.Warn("reading OOM kills of VM failed", "error", err)
	}
	return killed
}

// Throttling returns how the CPU limit has slowed down the VM since its start.
func (c *Limits) Throttling() (podcgroup.Throttling, error) {
	if c.Cgroup == nil {
		return podcgroup.Throttling{}, nil
	}
	return c.Cgroup.Throttling()
}

// Remove removes the cgroup of a qemu that has ended. Its sockets close before its last thread and swtpm are
// gone. A cgroup that stays busy serves the next start, or goes with the allocation.
func (c *Limits) Remove(ctx context.Context) {
	if c.Cgroup == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for {
		c.mu.Lock()
		err := c.Cgroup.Remove()
		c.mu.Unlock()
		if !errors.Is(err, syscall.EBUSY) || !timeutil.Sleep(ctx, 50*time.Millisecond) {
			if err != nil {
				c.Log.Warn("deleting cgroup of VM failed", "error", err)
			}
			return
		}
	}
}
