package agent

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"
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
		volumes := map[string]map[string]int64{} // by allocation
		for name, run := range r.toMeasure() {
			ctx, cancel := context.WithTimeout(ctx, diskTimeout)
			own, err := r.ownBytes(ctx, run.ID)
			var volumesErr error
			if volumes[run.Allocation] == nil {
				volumes[run.Allocation], volumesErr = diskusage.OfEach(ctx, podfiles.EmptyDirs(run.Allocation))
			}
			cancel()
			// After an error, the values are too low. That is enough to show that a limit is exceeded.
			if err := errors.Join(err, volumesErr); err != nil {
				r.Log.Warn("measuring disk usage failed", "container", name, "error", err)
			}
			r.setDisk(name, run.ID, &agentapi.DiskUsage{Own: own, EmptyDirs: volumes[run.Allocation]})
		}
	}
}

func (r *runs) toMeasure() map[string]podruns.Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[string]podruns.Run{}
	for name, c := range r.containers {
		if c.MeasureDisk && c.Running() {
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

// ownBytes returns the size of a container's writable layer and its logs. It is 0 for a container that is gone.
func (r *runs) ownBytes(ctx context.Context, id string) (int64, error) {
	c, err := r.Docker.ContainerInspect(ctx, id, client.ContainerInspectOptions{Size: true})
	if errdefs.IsNotFound(err) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	size := max(ptr.Deref(c.Container.SizeRw, 0), 0) // Docker reports -1 if it fails
	for _, log := range []string{c.Container.LogPath, c.Container.LogPath + ".1"} {
		switch info, err := os.Stat(log); {
		case err == nil:
			size += info.Size()
		case !errors.Is(err, fs.ErrNotExist):
			return size, err
		}
	}
	return size, nil
}
