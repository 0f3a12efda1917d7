package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/reconnect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// clean deletes the files of an allocation when Nomad removes its directory, except the logs that the leader keeps.
func (a *Agent) clean(ctx context.Context) error {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch allocations: %w", err)
	}
	defer watcher.Close()
	if err := watcher.Add(a.Allocations); err != nil {
		return fmt.Errorf("watch allocations: %w", err)
	}
	a.cleanFiles()
	a.runs.cleanAliases(ctx)
	for {
		if err := a.Logs.Clean(); err != nil {
			a.Log.Warn("deleting logs failed", "error", err)
		}
		if err := reconnect.ReleaseVMs(); err != nil {
			a.Log.Warn("releasing the addresses of VMs failed", "error", err)
		}
		go a.runs.collectVolumes()
		for removed := false; !removed; {
			select {
			case <-ctx.Done():
				return nil
			case e := <-watcher.Events:
				if removed = e.Has(fsnotify.Remove); removed {
					a.forget(filepath.Base(e.Name))
				}
			case err := <-watcher.Errors: // events were lost
				a.Log.Warn("watching allocations failed", "error", err)
				a.cleanFiles()
				removed = true
			}
		}
	}
}

// cleanFiles deletes the leftover files of allocations that no longer exist. Files are left over if the agent misses a
// removal event, for example while it is down.
func (a *Agent) cleanFiles() {
	for allocation, owner := range a.fileOwners() {
		if _, err := os.Stat(owner); errors.Is(err, fs.ErrNotExist) {
			a.forget(allocation)
		}
	}
}

// adoptFiles counts the files that are there when the agent starts.
func (a *Agent) adoptFiles() {
	for allocation := range a.fileOwners() {
		a.shares().files.Adopt(allocation, a.runs.namespaceOf(allocation))
	}
}

// fileOwners returns the directories of the allocations that have files, by their ID.
func (a *Agent) fileOwners() map[string]string {
	owners, err := a.shares().files.Owners()
	if err != nil {
		a.Log.Warn("listing volumes failed", "error", err)
	}
	// Skip the allocations of other Nomad clients on this machine. All clients share podfiles.Root.
	maps.DeleteFunc(owners, func(_, owner string) bool { return filepath.Dir(owner) != a.Allocations })
	return owners
}

// forget deletes everything that the agent has for an allocation.
func (a *Agent) forget(allocation string) {
	a.removeVM(allocation)
	if err := keeperapi.Remove(allocation); err != nil {
		a.Log.Warn("removing a pod's kernel failed", "allocation", allocation, "error", err)
	}
	a.mounts.Forget(allocation)
	a.runs.removeRules(allocation)
	a.runs.sandboxes.remove(allocation)
	a.runs.forget(allocation)
	a.writing.Delete(allocation)
	if err := os.RemoveAll(a.runs.reservationFile(allocation)); err != nil {
		a.Log.Warn("deleting a reservation failed", "allocation", allocation, "error", err)
	}
	// Delete the allocation's network namespace. Nomad leaves it behind if it was still in use during Nomad's cleanup.
	namespace := filepath.Join(assume.NetworkNamespaces, allocation)
	if unix.Unmount(namespace, unix.MNT_DETACH) == nil {
		_ = os.Remove(namespace) // the mount point, an empty file
	}
	if err := reconnect.Forget(allocation); err != nil {
		a.Log.Warn("deleting the backup of a pod's network failed", "allocation", allocation, "error", err)
	}
	if err := podcgroup.Remove(allocation); err != nil {
		a.Log.Warn("deleting a pod's cgroup failed", "allocation", allocation, "error", err)
	}
	if err := a.shares().files.Remove(allocation); err != nil {
		a.Log.Warn("deleting volumes failed", "allocation", allocation, "error", err)
	}
}
