package vm

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// The reasons of a VM's events.
const (
	reasonFailedStart   = "Failed" // as on a kubelet
	reasonImageIgnored  = "ImageIgnored"
	reasonFailedResize  = "VolumeResizeFailed" // as on a kubelet
	reasonSuspended     = "Suspended"
	reasonFailedSuspend = "FailedSuspend"
	reasonFailedFlush   = "FailedGuestSync"
	reasonFailedTPM     = "FailedTPM"
	reasonResumed       = "Resumed"
	reasonFailedResume  = "FailedResume"
)

// process is a qemu process whose start the agent has allowed.
type process struct {
	*machine.Machine
	// link is nil if the machine has no port for the guest program.
	link *link
	// usesGuestAgent is true after the event about qemu-guest-agent.
	usesGuestAgent atomic.Bool
	disks          diskWork
}

func (v *VM) newProcess(ctx context.Context, qemu *qemuproc.Process) *process {
	p := &process{Machine: machine.New(ctx, machine.Config{
		Process: qemu, Dir: v.files(), Limits: &v.limits, Events: v.events, Log: v.log,
		Suspends: func() bool { m, _ := v.machine(); return suspends(m) },
	})}
	p.disks.changed = make(chan struct{}, 1)
	if qemu.Uses(guestapi.Disk) {
		p.link = &link{changed: make(chan struct{})}
	}
	return p
}

// reportStart records an event for an error that prevents the start, unless the last one was the same.
func (v *VM) reportStart(err error) error {
	if err != nil && err.Error() != v.startError {
		v.startError = err.Error()
		v.events.Warn(reasonFailedStart, "Cannot start the VM: %v", err)
	}
	return err
}

// beforeStart checks the disks of a waiting qemu, creates what it needs beside them, and limits it.
func (v *VM) beforeStart(qemu *qemuproc.Process) error {
	m, err := v.machine()
	if err == nil {
		err = errors.Join(v.lockClaims(qemu), v.makeJail())
	}
	if err == nil && m.Root != nil {
		err = v.files().MakeMemoryDisk(qemu.Uses(vmspec.MemoryDisk))
	}
	if err == nil && qemu.Uses(guestapi.Disk) {
		err = v.makeProgramDisk()
	}
	if err == nil {
		err = v.files().CheckDrives(qemu)
	}
	if err == nil {
		err = v.forgetGrowth()
	}
	if err == nil {
		err = v.limits.Join(qemu)
	}
	if err == nil && qemu.TPM {
		err = v.startTPM(qemu.PID, m.TPMUser)
	}
	return v.reportStart(err)
}

// makeJail creates the root directory of qemu. Its only file has the name servers for qemu's user network.
func (v *VM) makeJail() error {
	const resolvers = "/etc/resolv.conf"
	data, err := os.ReadFile(resolvers)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	jail := v.path(vmspec.Jail)
	file := filepath.Join(jail, resolvers)
	if old, err := os.ReadFile(file); err == nil && string(old) == string(data) {
		return nil // a VM can restart on a full disk
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	// Chmod, because of the umask.
	return errors.Join(os.Chmod(jail, 0o755), os.Chmod(filepath.Dir(file), 0o755),
		os.WriteFile(file, data, 0o644), os.Chmod(file, 0o644))
}

// takeOver looks after a qemu process until its context ends, also after one that an earlier agent has started.
func (v *VM) takeOver(p *process) {
	var running sync.WaitGroup
	defer running.Wait()
	v.process.Store(p)
	defer v.process.Store(nil)
	v.starts.announce()
	if p.link != nil {
		running.Go(func() { v.connectProgram(p) })
		running.Go(func() { v.watchPorts(p) })
	}
	running.Go(func() { v.guestAgent().awaitThaw(p.Context()) }) // after an agent that was killed
	running.Go(func() { v.superviseCommand(p) })
	running.Go(func() {
		// The pause also hides the errors of a qemu that is about to exit.
		for err := v.runGuest(p); err != nil && timeutil.Sleep(p.Context(), retryPause); err = v.runGuest(p) {
			if !errors.Is(err, machine.ErrSuspended) {
				v.log.Warn("starting guest failed, retrying", "error", v.reportStart(err))
			}
		}
		running.Go(func() { v.tendDisks(p) })
		p.KeepRunning()
	})
	<-p.Context().Done()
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
		case phase.Alive(): // an earlier agent may have ended right after the resume, or before a save
			err = p.Limits.Enter(p.Process, phase)
			v.forgetMemory(p)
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
	resumed, err := v.resume(p, root)
	if err != nil {
		return err
	}
	v.checkRoot(p.Context(), q, root)
	if err := p.Continue(); err != nil {
		return err
	}
	if resumed {
		v.Changed()
		v.events.Note(reasonResumed, "Resumed the VM from the memory in claim %s", root.Claim)
	}
	v.forgetMemory(p)
	return nil
}

// checkRoot grows the root disk to the size of its claim, and reports an image that the disk was not made from. The VM
// starts in any case.
func (v *VM) checkRoot(ctx context.Context, q monitor.Monitor, root *vmspec.Root) {
	if image, err := safefile.ReadSmall(v.path(diskfile.ImageFile)); err == nil && root.SizeMB > 0 && string(image) != root.Image {
		v.events.Warn(reasonImageIgnored, "The root disk in claim %s was made from image %.200q, and is kept. "+
			"To start from image %q, use a new claim", root.Claim, image, root.Image)
	}
	size, err := diskfile.Qcow2Size(v.path(vmspec.RootDisk))
	if want := uint64(root.SizeMB) * mebibyte; err == nil && size < want {
		err = q.Resize(ctx, vmspec.RootDrive, int64(want))
	}
	if err != nil {
		v.events.Warn(reasonFailedResize, "Cannot grow the root disk to %d MiB: %v", root.SizeMB, err)
	}
}
