package vm

import (
	"context"
	"errors"
	"os"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/guest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/livedisk"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/savedmemory"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/usernet"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// process is a qemu process whose start the agent has allowed.
type process struct {
	*machine.Machine
	guest      *guest.Guest
	supervisor *supervisor
	disks      *livedisk.Disks
	memory     *savedmemory.Memory
	// started is closed after [VM.runGuest].
	started chan struct{}
}

func (v *VM) newProcess(ctx context.Context, qemu *qemuproc.Process) *process {
	p := &process{started: make(chan struct{}), Machine: machine.New(ctx, machine.Config{
		Process: qemu, Dir: v.files(), Limits: &v.limits, Events: v.events, Log: v.log,
		Suspends: func() bool { m, _ := v.machine(); return suspends(m) },
	})}
	p.guest = guest.New(p.Machine)
	p.disks = livedisk.New(p.Machine, p.guest, v.wantedSize)
	p.memory = savedmemory.New(p.Machine, podGuest{p.guest, v.archive, v.record.Deadline})
	p.supervisor = &supervisor{p.Machine, p.guest, &v.command, v.socketID(), v.record.Lifecycle}
	return p
}

// takeOver looks after a qemu process until its context ends, also after one that an earlier agent has started.
func (v *VM) takeOver(p *process) {
	var running sync.WaitGroup
	defer running.Wait()
	v.process.Store(p)
	defer v.process.Store(nil)
	v.starts.announce()
	v.boot.use(&p.Monitor)
	running.Go(func() {
		p.guest.Connect(func() {
			v.boot.loaded()
			v.Changed() // an update of the files may be waiting
		})
	})
	running.Go(p.supervisor.run)
	running.Go(func() {
		// The pause also hides the errors of a qemu that is about to exit.
		for err := v.runGuest(p); err != nil && timeutil.Sleep(p.Context(), retryPause); err = v.runGuest(p) {
			if !errors.Is(err, machine.ErrSuspended) {
				v.log.Warn("starting guest failed, retrying", "error", v.reportStart(err))
			}
		}
		close(p.started)
		running.Go((&bootWatch{Machine: p.Machine, signs: &v.boot, record: &v.record}).run)
		running.Go(p.disks.Tend)
		running.Go(p.RaiseBacklogs)
		p.KeepRunning()
	})
	<-p.Context().Done()
}

// UserNetwork returns the way to the ports of a guest in qemu's user network.
func (v *VM) UserNetwork(ctx context.Context) (*usernet.Forwarder, error) {
	if p := v.takenOver(ctx); p != nil {
		if network := p.UserNetwork(); network != nil {
			return network, nil
		}
	}
	return nil, errors.New("the VM is not running")
}

// runGuest lets the guest of a VM with a root volume run. It asks qemu how far an earlier agent has come.
func (v *VM) runGuest(p *process) error {
	m, err := v.machine()
	if err != nil || m.Root == nil {
		return err
	}
	var phase machine.Phase
	// A suspend waits for this operation, which cannot be cancelled without losing the memory.
	err = p.Do(p.Context(), machine.Routine, func(context.Context) (err error) {
		switch phase, err = p.AwaitPhase(); {
		case err != nil:
		case phase == machine.Waiting:
			err = v.startGuest(p, m.Root)
		case suspends(m) && v.Trials.takeOver(p, m):
			phase = machine.Running
		case phase.Alive(): // an earlier agent may have ended right after the resume, or before a save
			err = p.Limits.Enter(p.Process, phase)
			p.memory.Forget()
		}
		return err
	})
	if phase == machine.Saving && suspends(m) {
		return v.beginSuspend(p, m.Root)()
	}
	return err
}

// startGuest resumes or boots a guest that waits.
func (v *VM) startGuest(p *process, root *vmspec.Root) error {
	q := p.Monitor.Patient()
	if err := errors.Join(p.Dir.CheckOpened(p.Process), checkReferences(p.Context(), q, root)); err != nil {
		return errors.Join(v.reportStart(err), p.Kill())
	}
	resumed, err := p.memory.Resume(root)
	if err != nil {
		return err
	}
	image, err := safefile.ReadSmall(v.path(diskfile.ImageFile))
	if err == nil && root.SizeMB > 0 && string(image) != root.Image {
		v.events.Warn(reasonImageIgnored, "The root disk in claim %s was made from image %.200q, and is kept. "+
			"To start from image %q, use a new claim", root.Claim, image, root.Image)
	}
	if p.disks.GrowRoot(root.SizeMB); resumed {
		v.boot.set(bootFacts{missed: true})
	}
	if err := p.Continue(); err != nil {
		return err
	}
	if resumed {
		v.Changed()
		v.events.Note(reasonResumed, "Resumed the VM from the memory in claim %s", root.Claim)
	}
	p.memory.Forget()
	return nil
}

// podGuest is the [savedmemory.Guest] of a pod.
type podGuest struct {
	guest   *guest.Guest
	archive string
	// deadline is [Record.Deadline].
	deadline func() time.Time
}

func (g podGuest) Flush() error {
	if g.deadline == nil {
		return g.guest.Flush(time.Time{})
	}
	return g.guest.Flush(g.deadline())
}

// MarkResumed leaves the marks with which [syncGuest] brings the guest up to date.
func (g podGuest) MarkResumed(s *vmspec.Suspend) error {
	return errors.Join(os.WriteFile(resumedMark(g.archive), []byte(s.DHCP), 0o600),
		os.WriteFile(outdatedMark(g.archive), nil, 0o600))
}

func (g podGuest) UnmarkResumed() error { return os.RemoveAll(resumedMark(g.archive)) }
