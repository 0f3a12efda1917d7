package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"
	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/diskusage"
	"github.com/nomad-kubelet/nomad-kubelet/internal/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

const (
	// diskInterval is the pause between two measurements. A kubelet checks the limits equally often.
	diskInterval = 10 * time.Second
	// diskTimeout limits the measurement of one container, so that a pod with very many files cannot hide the others.
	diskTimeout = time.Minute
)

// measureDisks reports the disk usage of the running containers whose pods have a limit for it, until ctx ends.
// nomad-kubelet compares it with the limits.
func (r *runs) measureDisks(ctx context.Context) {
	for timeutil.Sleep(ctx, diskInterval) {
		r.measure(ctx, false, func(name, id string, usage agentapi.DiskUsage) { r.setDisk(name, id, &usage) })
	}
}

// measure calls report with the disk usage of each running container whose pod has a limit. With all, it measures every
// container, and also counts the inodes of writable layers.
func (r *runs) measure(ctx context.Context, all bool, report func(name, id string, usage agentapi.DiskUsage)) {
	volumes := map[string]agentapi.DiskUsage{} // by allocation
	for name, run := range r.toMeasure(all) {
		if ctx.Err() != nil {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, diskTimeout)
		var volumesErr, ownErr error
		usage, known := volumes[run.Allocation]
		if !known {
			usage.EmptyDirs, usage.EmptyDirInodes, volumesErr = diskusage.OfEach(ctx, podfiles.EmptyDirs(run.Allocation))
			volumes[run.Allocation] = usage
		}
		if run.Running() {
			usage.Own, usage.OwnInodes, ownErr = r.ownUsage(ctx, run.ID, all)
		}
		usage.TimedOut = ctx.Err() != nil
		cancel()
		// After an error, the values are too low. That is enough to show that a limit is exceeded.
		if err := errors.Join(ownErr, volumesErr); err != nil {
			r.Log.Warn("measuring disk usage failed", "container", name, "error", err)
		}
		report(name, run.ID, usage)
	}
}

func (r *runs) toMeasure(all bool) map[string]podruns.Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[string]podruns.Run{}
	for name, c := range r.containers {
		if all && c.Allocation != "" || c.MeasureDisk && c.Running() {
			out[name] = c.Run.Run
		}
	}
	return out
}

// setDisk stores a measurement, unless the container has ended meanwhile.
func (r *runs) setDisk(name, id string, usage *agentapi.DiskUsage) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.containers[name]; c != nil && c.ID == id && c.Running() {
		c.Disk = usage
		c.version++
		r.notifyLocked()
	}
}

// ownUsage returns the size of a container's writable layer and its logs, and on request the inodes of the layer. Both
// are 0 for a container that is gone.
func (r *runs) ownUsage(ctx context.Context, id string, countInodes bool) (size, inodes int64, _ error) {
	c, err := r.Docker.ContainerInspect(ctx, id, client.ContainerInspectOptions{Size: true})
	if errdefs.IsNotFound(err) {
		return 0, 0, nil
	}
	if err != nil {
		return 0, 0, err
	}
	size = max(ptr.Deref(c.Container.SizeRw, 0), 0) // Docker reports -1 if it fails
	for _, log := range []string{c.Container.LogPath, c.Container.LogPath + ".1"} {
		switch info, err := os.Stat(log); {
		case err == nil:
			size += info.Size()
		case !errors.Is(err, fs.ErrNotExist):
			return size, 0, err
		}
	}
	if countInodes && c.Container.State != nil {
		_, inodes, err = diskusage.OfEach(ctx, writableLayer(c.Container.State.Pid))
	}
	return size, inodes, err
}

// writableLayer returns the upper directory of a process's root file system, or "" if there is none. Docker does not
// report it with the containerd image store.
func writableLayer(pid int) string {
	mounts, _ := procfs.GetProcMounts(pid) // none if the process has ended
	for _, m := range mounts {
		if m.MountPoint == "/" {
			return m.SuperOptions["upperdir"]
		}
	}
	return ""
}

// serveDisks reports the file systems that pods can fill, and on request the usage of all containers.
func (a *Agent) serveDisks(w http.ResponseWriter, r *http.Request) {
	disks, err := a.disks(r.Context(), r.URL.Query().Get(agentapi.ContainersParam) == "true")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_ = json.NewEncoder(w).Encode(disks) // fails if the client has disconnected
}

func (a *Agent) disks(ctx context.Context, containers bool) (d agentapi.Disks, err error) {
	// Ask again before a measurement. Without Docker's answers, the wrong pod would seem to be the largest.
	if a.dataRoot.Load() == nil || containers {
		ctx, cancel := context.WithTimeout(ctx, diskTimeout)
		defer cancel()
		info, err := a.Docker.Info(ctx, client.InfoOptions{})
		if err != nil {
			return d, fmt.Errorf("ask Docker for its data-root: %w", err)
		}
		a.dataRoot.Store(&info.Info.DockerRootDir)
	}
	if containers {
		d.Containers = map[string]agentapi.DiskUsage{}
		a.runs.measure(ctx, true, func(name, _ string, usage agentapi.DiskUsage) { d.Containers[name] = usage })
		// The logs of a pod that was just evicted must not cause the next eviction.
		if err := a.Logs.Clean(); err != nil {
			a.Log.Warn("deleting logs failed", "error", err)
		}
	}
	// This comes last, because the measurement can take long.
	d.FileSystems, err = fileSystems(a.Allocations, *a.dataRoot.Load())
	return d, err
}

// fileSystems returns the file systems of Nomad's allocations and of Docker's data-root, or one if they are the same.
func fileSystems(allocations, dataRoot string) (all []agentapi.FileSystem, _ error) {
	var first unix.Stat_t
	for i, path := range []string{allocations, dataRoot} {
		var st unix.Stat_t
		var size unix.Statfs_t
		if err := cmp.Or(unix.Stat(path, &st), unix.Statfs(path, &size)); err != nil {
			return nil, fmt.Errorf("read the size of the file system at %s: %w", path, err)
		}
		if i == 0 {
			first = st
		} else if st.Dev == first.Dev {
			all[0].Layers = true
			break
		}
		block := int64(size.Bsize)
		all = append(all, agentapi.FileSystem{
			Path: path, EmptyDirs: i == 0, Layers: i == 1,
			Bytes:  agentapi.Space{Total: int64(size.Blocks) * block, Available: int64(size.Bavail) * block},
			Inodes: agentapi.Space{Total: int64(size.Files), Available: int64(size.Ffree)},
		})
	}
	return all, nil
}
