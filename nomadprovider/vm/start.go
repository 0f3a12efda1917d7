package vm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/dirwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kvmstate"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/lancard"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A Record holds the settings for recording a VM's starts and exits. Package podruns stores this history in the same
// way as for a container.
type Record struct {
	Dir  podruns.Dir
	Name string
	// Log is the path of the VM's console logs, relative to the pod log directory; see runtimespec.LogName.
	Log string
	// Lifecycle is the container's podspec.Container as JSON.
	Lifecycle json.RawMessage
	// Address is the pod's IP address.
	Address string
	// NameServers are those of the pod, for qemu's user network. Without them, it has those of the client.
	NameServers []string
	// Cgroup is where qemu gets its limits. If it is nil, qemu has none.
	Cgroup *podcgroup.VM
	// Ready waits until the agent has written all disk files of the VM, and until its network is ready.
	Ready func(context.Context) error
	// LAN is the second card, or nil.
	LAN *lancard.Card
	// Event records an event of the pod. It may be nil.
	Event func(agentapi.Event)
	// Deadline returns the end of the pod's grace period, or zero if it is unknown. It may be nil.
	Deadline func() time.Time
}

// manageStarts decides when the VM boots. Nomad launches qemu, but qemu does not open its disks or boot until the agent
// connects to the socket vmspec.Start. The agent connects after the disk files are written and the restart back-off has
// passed.
func (v *VM) manageStarts(ctx context.Context) error {
	watcher, err := dirwatch.New(v.dir)
	if err != nil {
		return err
	}
	defer watcher.Close()
	if v.record.LAN != nil && v.socketID() == "" { // qemu has ended while no agent ran
		v.leaveLAN()
	}
	for last := ""; ; {
		v.starts.announce()
		if id := v.socketID(); id != "" && id != last {
			if err := v.run(ctx, id); err != nil && ctx.Err() == nil {
				v.log.Warn("starting VM failed, retrying", "error", err)
				timeutil.Sleep(ctx, retryPause)
				continue
			}
			last = id
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watcher.Changed():
		}
	}
}

// socketID returns an ID of the current qemu process, or "" if the socket vmspec.Start does not exist. Each qemu
// process creates that socket again, so the socket's modification time serves as the ID.
func (v *VM) socketID() string {
	info, err := os.Lstat(v.path(vmspec.Start))
	if err != nil {
		return ""
	}
	return strconv.FormatInt(info.ModTime().UnixNano(), 36)
}

// shortestRun is the time within which the end of a qemu counts as a failed start.
const shortestRun = 5 * time.Second

// run handles one qemu process: it starts the VM, records the start, waits until qemu exits, and records the exit. If
// the VM is already running, as after a restart of the agent, run skips the start.
func (v *VM) run(ctx context.Context, id string) error {
	run, err := v.record.Dir.Read(v.record.Name)
	if err != nil {
		return err
	}
	started := run.Running() && run.ID == id
	if !started {
		ended := v.endRun(&run) // the previous qemu process may have exited while the agent was down
		run.Log, run.Lifecycle, run.Address, run.Sleeper = v.record.Log, v.record.Lifecycle, v.record.Address, id
		run.Allocation = filepath.Dir(v.dir)
		if err := errors.Join(ended, v.record.Dir.Write(v.record.Name, run)); err != nil {
			return err
		}
		_ = os.Remove(v.path(interruptedFile)) // an empty one would apply to all later exits
		var spec podspec.Container
		if run.Rebooted && json.Unmarshal(run.Lifecycle, &spec) == nil && !spec.Restarts {
			return nil // after a reboot, Nomad starts qemu whatever its restart policy is
		}
		if err := v.record.Ready(ctx); err != nil {
			return fmt.Errorf("wait for the disks: %w", err)
		}
		if !timeutil.Sleep(ctx, time.Until(run.Next)) {
			return ctx.Err()
		}
		if v.record.Dir.StartsBlocked(v.record.Name) {
			return nil // Nomad or the agent is about to stop qemu
		}
	}
	defer func() {
		if ctx.Err() == nil && !v.Running() {
			v.endLog()
			v.tpm.stop()
			v.leaveLAN()
			if _, err := v.findQemu(); errors.Is(err, qemuproc.ErrNotFound) || v.socketID() != id {
				v.limits.Remove(ctx)
			}
		}
	}()
	qemu, err := v.findQemu()
	switch {
	case errors.Is(err, qemuproc.ErrNotFound) || v.socketID() != id:
		if started && v.limits.OOMKilled() { // while the agent was down; Nomad may not know the reason
			return errors.Join(v.endRun(&run), v.record.Dir.Write(v.record.Name, run))
		}
		return nil // qemu has ended
	case err != nil:
		return err
	case started || qemu.Jailed: // an earlier agent has started it, possibly one of an earlier release
		if err := errors.Join(v.claims().adopt(qemu), v.files().CheckOverlays(qemu)); err != nil {
			v.log.Warn("taking over disks of running VM failed", "error", err)
		}
	default:
		if err := v.beforeStart(qemu); err != nil {
			return err
		}
	}
	if card := v.record.LAN; card != nil {
		if err := card.Attach(ctx); err != nil && !started {
			return v.reportStart(fmt.Errorf("connect the LAN: %w", err))
		} else if err != nil {
			v.log.Warn("connecting LAN of running VM failed", "error", err)
		}
	}
	if !started {
		v.startLog()
		reportUserData(v.files(), v.events)
	}
	v.boot.begin(started, run.Boot)
	if !started && qemu.Machine.KVM {
		done, begin := kvmstate.Starting(), time.Now()
		defer func() {
			// The end of a pod, of a job that is replaced, or of a command says nothing about KVM.
			_, code, _ := readReport(v.path(vmspec.Exit))
			meant := code != nil || v.record.Dir.StartsBlocked(v.record.Name) ||
				run.MachineType != "" || run.UserNetwork || run.EarlierMachine
			done(ctx.Err() == nil && !meant && time.Since(begin) < shortestRun)
		}()
	}
	conn, err := monitor.Dial(ctx, v.path(vmspec.Start))
	if err != nil {
		return nil // qemu has ended
	}
	defer conn.Close()
	running, ended := context.WithCancel(ctx)
	defer ended()
	go func() { defer ended(); awaitExit(running, conn) }()
	p := v.newProcess(running, qemu)
	// Only a pod that has not run can get another job.
	if m, err := v.machine(); err == nil && m.Root != nil && run.Started.IsZero() {
		if run.EarlierMachine = v.files().NeedsEarlierMachine(m.Root); suspends(m) && !run.EarlierMachine {
			run.UserNetwork = p.memory.NeedsUserNetwork(m.Root.Suspend)
			run.MachineType = p.memory.OtherMachineType(m.Root.Suspend)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		} else if run.MachineType != "" || run.UserNetwork || run.EarlierMachine {
			if err := v.record.Dir.Write(v.record.Name, run); err != nil {
				return err
			}
			<-running.Done()
			return ctx.Err()
		}
	}
	if !started {
		restarts := run.Restarts
		if !run.Started.IsZero() {
			restarts++
		} else if qemu.Emulated {
			v.events.Warn(reasonEmulated, "The VM runs without KVM. That is slow, and qemu does not treat it as a "+
				"security boundary: kubectl nomad status has the cause")
		}
		run.Start(id, restarts, time.Now())
		run.Boot = firstBootState(qemu)
		if err := v.record.Dir.Write(v.record.Name, run); err != nil {
			return err
		}
	}
	v.takeOver(p)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return errors.Join(v.endRun(&run), v.record.Dir.Write(v.record.Name, run))
}

func (v *VM) leaveLAN() {
	if card := v.record.LAN; card != nil {
		if err := card.Detach(); err != nil {
			v.log.Warn("taking VM out of its LAN failed", "error", err)
		}
	}
}

// awaitExit returns when qemu closes [vmspec.Start]. Only a qemu that its guest has taken over writes to that socket.
func awaitExit(ctx context.Context, start io.Reader) {
	for {
		if _, err := io.CopyN(io.Discard, start, mebibyte); err != nil || !timeutil.Sleep(ctx, retryPause) {
			return
		}
	}
}

// killWaiting kills qemu if qemu is still waiting for the agent to start the VM. It reports whether qemu was waiting.
func (v *VM) killWaiting() (bool, error) {
	run, err := v.record.Dir.Read(v.record.Name)
	if id := v.socketID(); err != nil || id == "" || run.Running() && run.ID == id {
		return false, err
	}
	qemu, err := v.findQemu() // a connection would make it open disks that nobody has checked
	if errors.Is(err, qemuproc.ErrNotFound) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	return true, syscall.Kill(qemu.PID, syscall.SIGKILL)
}
