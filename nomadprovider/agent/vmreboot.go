package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
)

// After a reboot, the CNI cache has a VM's address of the earlier boot until Nomad has connected the VM again. Nomad
// starts qemu only after that. So the agent begins to manage such a VM only when its qemu exists.

// qemuWait limits [Agent.awaitQemu]. nomad-kubelet then records an event, and sends the pod's files again.
const qemuWait = 15 * time.Second

// awaitQemu waits for the qemu in a task's directory, unless the VM is new, or will not boot again.
func (a *Agent) awaitQemu(ctx context.Context, p pod, dir string) error {
	run := a.runs.runsOf(p.allocation)[agentapi.ContainerName(p.allocation, filepath.Base(dir))]
	// The record of a VM that has never started does not outlast a reboot.
	known := run.Rebooted || exists(filepath.Join(dir, vmConfigFile))
	var spec podspec.Container
	ended := run.Rebooted && json.Unmarshal(run.Lifecycle, &spec) == nil && !spec.Restarts
	if p.host || !known || ended {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, qemuWait)
	defer cancel()
	for !hasQemu(dir) {
		if !timeutil.Sleep(ctx, 250*time.Millisecond) {
			return fmt.Errorf("wait for Nomad to start the VM again: %w", qemuproc.ErrNotFound)
		}
	}
	return nil
}

func hasQemu(dir string) bool {
	_, err := qemuproc.Find(dir)
	return err == nil
}

// killUnmanaged kills the qemu of a VM that the agent does not manage, if that qemu still waits for its start.
func (a *Agent) killUnmanaged(name string) error {
	allocation, task := assume.SplitContainerName(name)
	if !validAllocation.MatchString(allocation) || !filepath.IsLocal(task) || filepath.Base(task) != task {
		return nil
	}
	qemu, err := qemuproc.Find(filepath.Join(a.Allocations, allocation, task))
	switch {
	case errors.Is(err, qemuproc.ErrNotFound):
		return nil
	case err != nil || qemu.Jailed:
		return err
	}
	return syscall.Kill(qemu.PID, syscall.SIGKILL)
}
