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

	"github.com/fsnotify/fsnotify"

	"github.com/nomad-kubelet/nomad-kubelet/internal/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// Record tells the agent where to save the starts and exits of a VM, and which values to save with them. Package
// podruns stores this history, and treats the VM as a container.
type Record struct {
	Dir  podruns.Dir
	Name string
	// Log is the path of the VM's console logs, relative to the pod log directory; see runtimespec.LogName.
	Log string
	// Lifecycle is the container's podspec.Container as JSON.
	Lifecycle json.RawMessage
	// Address is the pod's IP address.
	Address string
	// Ready waits until the agent has written all disk files of the VM.
	Ready func(context.Context) error
}

// manageStarts decides when the VM boots. Nomad launches qemu, but qemu does not open its disks or boot until the agent
// connects to the socket vmspec.Start. The agent connects after the disk files are written and the restart back-off has
// passed.
func (v *VM) manageStarts(ctx context.Context) error {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return err
	}
	defer watcher.Close()
	if err := watcher.Add(v.dir); err != nil {
		return err
	}
	for last := ""; ; {
		if id := v.socketID(); id != "" && id != last {
			if err := v.run(ctx, id); err != nil && ctx.Err() == nil {
				v.log.Warn("starting VM failed, retrying", "error", err)
				timeutil.Sleep(ctx, retryPause)
				continue
			}
			last = id
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watcher.Errors: // events were lost; the loop checks the socket again
		case <-watcher.Events:
		}
	}
}

// socketID returns an ID of the current qemu process, or "" if qemu's start socket is missing. The ID is the socket's
// modification time, because each qemu process creates the socket again.
func (v *VM) socketID() string {
	info, err := os.Lstat(v.path(vmspec.Start))
	if err != nil {
		return ""
	}
	return strconv.FormatInt(info.ModTime().UnixNano(), 36)
}

// run handles one qemu process: it starts the VM, records the start, waits until qemu exits, and records the exit. If
// the VM is already running, as after a restart of the agent, run skips the start.
func (v *VM) run(ctx context.Context, id string) error {
	run, err := v.record.Dir.Read(v.record.Name)
	if err != nil {
		return err
	}
	started := run.Running() && run.ID == id
	if !started {
		ended := v.end(&run) // the previous qemu process may have exited while the agent was down
		run.Log, run.Lifecycle, run.Address, run.Placeholder = v.record.Log, v.record.Lifecycle, v.record.Address, id
		run.Allocation = filepath.Dir(v.dir)
		if err := errors.Join(ended, v.record.Dir.Write(v.record.Name, run)); err != nil {
			return err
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
	conn, err := dial(ctx, v.path(vmspec.Start))
	if err != nil {
		return nil // qemu has ended
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if !started {
		restarts := run.Restarts
		if !run.Started.IsZero() {
			restarts++
		}
		run.Start(id, restarts, time.Now())
		if err := v.record.Dir.Write(v.record.Name, run); err != nil {
			return err
		}
	}
	_, _ = io.Copy(io.Discard, conn) // returns when qemu ends
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return errors.Join(v.end(&run), v.record.Dir.Write(v.record.Name, run))
}

// end stores the VM's exit time and termination message in the given record. Call it before the next boot, because each
// boot empties the message file (vmspec.Exit).
func (v *VM) end(run *podruns.Run) error {
	if !run.Running() {
		return nil
	}
	message, err := podruns.Message(v.path(vmspec.Exit), false)
	run.End(message, time.Now())
	// The agent cannot see qemu's exit code. But `message` shows whether the command in the guest succeeded. Record 0
	// for success, 1 for failure, and no code if the guest has reported nothing.
	for _, code := range []int32{0, 1} {
		if ended, _ := translate.ParseVMExit(code, message); ended != nil {
			run.Last().Code = &code
		}
	}
	return err
}

// killWaiting kills qemu if qemu is still waiting for the agent to start the VM. It reports whether qemu was waiting.
func (v *VM) killWaiting(ctx context.Context) (bool, error) {
	run, err := v.record.Dir.Read(v.record.Name)
	if id := v.socketID(); err != nil || id == "" || run.Running() && run.ID == id {
		return false, err
	}
	conn, err := dial(ctx, v.path(vmspec.Start))
	if err != nil {
		return false, nil // qemu has ended
	}
	defer conn.Close()
	pid, err := peer(conn)
	if err != nil {
		return false, err
	}
	return true, syscall.Kill(pid, syscall.SIGKILL)
}
