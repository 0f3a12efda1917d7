package vm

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

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// limitsFile has the VM's [vmlimits.Limits]. An earlier release of nomad-kubelet sends none. The VM then has only a
// memory limit.
const limitsFile = "local/.k8s/limits"

// An activity decides which limits apply. A guest never runs without all of them.
type activity int

const (
	guestRuns activity = iota
	// guestWaits has no CPU limit, so that a saved memory loads in a time that does not depend on it.
	guestWaits
	// guestIsSaved has no CPU limit, because the grace period runs. It has room for a copy of the memory in the page
	// cache, which the kernel cannot take back until slow storage has it.
	guestIsSaved
)

// stillShares is the lowest CPU weight while the guest stands still. With the weight of a small request, a save on a
// busy client would outlast the grace period.
const stillShares = 1024

// limitState is held while the limits change.
type limitState struct {
	sync.Mutex
	activity activity
}

// SetLimits saves the limits, unless the VM has some: it cannot be resized. They apply at once to a qemu that has a
// cgroup, and otherwise from the next start.
func (v *VM) SetLimits(l vmlimits.Limits) error {
	v.limits.Lock()
	defer v.limits.Unlock()
	if l == (vmlimits.Limits{}) || v.files().Has(limitsFile) {
		return nil
	}
	if err := safefile.WriteJSON(v.path(limitsFile), l); err != nil {
		return err
	}
	if qemu := v.qemu(); qemu != nil {
		return v.applyLimits(qemu)
	}
	return nil
}

// limitsOf returns the limits for a qemu whose guest runs.
func (v *VM) limitsOf(qemu *qemuproc.Process) (l vmlimits.Limits, err error) {
	if qemu.Machine.MemoryMB == 0 {
		return l, errors.New("qemu's option -m is not a number of MiB")
	}
	l.MemoryRequest = qemu.Machine.MemoryMB * mebibyte
	err = safefile.ReadJSON(v.path(limitsFile), &l)
	l.MemoryLimit = qemu.Machine.MemoryLimitMB() * mebibyte
	if l.Processes > 0 {
		l.Processes = max(l.Processes, qemu.Machine.Threads())
	}
	return l, err
}

// applyLimits needs the lock of v.limits.
func (v *VM) applyLimits(qemu *qemuproc.Process) error {
	if v.record.Cgroup == nil {
		return nil
	}
	l, err := v.limitsOf(qemu)
	if v.limits.activity != guestRuns {
		l.CPULimit = 0
		if l.CPUShares > 0 { // otherwise, nothing would restore the weight
			l.CPUShares = max(l.CPUShares, stillShares)
		}
	}
	if v.limits.activity == guestIsSaved {
		l.MemoryLimit += qemu.Machine.MemoryMB * mebibyte
	}
	if err == nil {
		err = v.record.Cgroup.Set(l)
	}
	if err != nil {
		return fmt.Errorf("set the limits of qemu: %w", err)
	}
	return nil
}

// limitFor sets the limits for what qemu does next.
func (v *VM) limitFor(qemu *qemuproc.Process, next activity) error {
	v.limits.Lock()
	defer v.limits.Unlock()
	v.limits.activity = next
	return v.applyLimits(qemu)
}

// continueGuest lets a guest run that waits.
func (v *VM) continueGuest(p *process, q monitor.Monitor) error {
	if err := v.limitFor(p.Process, guestRuns); err != nil {
		return err
	}
	return q.Continue(p.ctx)
}

// joinCgroup gives a waiting qemu its limits. It has not allocated the guest's memory yet.
func (v *VM) joinCgroup(qemu *qemuproc.Process) error {
	if v.record.Cgroup == nil {
		return nil
	}
	if err := v.record.Cgroup.Join(qemu.PID); err != nil {
		return fmt.Errorf("move qemu to its cgroup: %w", err)
	}
	next := guestRuns
	if qemu.Uses(vmspec.RootDisk) {
		next = guestWaits
	}
	if err := v.limitFor(qemu, next); err != nil {
		return err
	}
	return v.setOOMScore(qemu)
}

// setOOMScore gives qemu the score of a container. With that of Nomad's service, the kernel may never kill it, and it
// would hang at its memory limit.
func (v *VM) setOOMScore(qemu *qemuproc.Process) error {
	var host unix.Sysinfo_t
	l, err := v.limitsOf(qemu)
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

// oomKilled reports whether the kernel has killed the latest qemu or a helper of it for lack of memory.
func (v *VM) oomKilled() bool {
	if v.record.Cgroup == nil {
		return false
	}
	killed, err := v.record.Cgroup.OOMKilled()
	if err != nil {
		v.log.Warn("reading OOM kills of VM failed", "error", err)
	}
	return killed
}

// Throttling returns how the CPU limit has slowed down the VM since its start.
func (v *VM) Throttling() (podcgroup.Throttling, error) {
	if v.record.Cgroup == nil {
		return podcgroup.Throttling{}, nil
	}
	return v.record.Cgroup.Throttling()
}

// removeCgroup removes the cgroup of a qemu that has ended. Its sockets close before its last thread and swtpm are
// gone. A cgroup that stays busy serves the next start, or goes with the allocation.
func (v *VM) removeCgroup(ctx context.Context) {
	if v.record.Cgroup == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for {
		v.limits.Lock()
		err := v.record.Cgroup.Remove()
		v.limits.Unlock()
		if !errors.Is(err, syscall.EBUSY) || !timeutil.Sleep(ctx, 50*time.Millisecond) {
			if err != nil {
				v.log.Warn("deleting cgroup of VM failed", "error", err)
			}
			return
		}
	}
}
