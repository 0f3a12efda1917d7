package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/fsnotify/fsnotify"
	"github.com/hashicorp/go-hclog"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagevolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/registrylogin"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/lifecycle"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// runs is the agent's view of all pod containers on this client. It gets container starts and exits from the record
// files that the runtime writes, and exit codes from Docker. It decides when waiting containers start, and reports all
// changes to nomad-kubelet.
type runs struct {
	Dir     podruns.Dir
	Docker  client.APIClient
	Images  *imagepull.Puller
	Volumes *imagevolume.Store
	Log     hclog.Logger
	// Allocations is the directory of this Nomad client's allocations. The agent uses it to ignore the containers of
	// other Nomad clients on the same machine.
	Allocations string

	// Nomad is the client that has started the agent.
	Nomad registrylogin.Nomad
	// Lifecycle runs the hooks and probes of containers, and stops containers.
	Lifecycle *lifecycle.Manager

	ctx context.Context // ends with the agent
	// sandboxes has the namespaces of the pods without a pause container.
	sandboxes *sandboxes
	// logs and copies are nil before [runs.begin].
	logs   *logfiles.Keeper
	copies *logCopies
	// codesMu is held while the exit codes of a container change.
	codesMu sync.Mutex
	// readMu is held while a record file is read and applied, so that an older record never replaces a newer one.
	readMu     sync.Mutex
	mu         sync.Mutex
	containers map[string]*podContainer // by name
	// changed wakes the goroutines that wait for a change of any container. Each change closes and replaces the
	// channel.
	changed chan struct{}
	// subscribers is the set of buffers that receive container events and probe results.
	subscribers map[*subscriber]bool
	// stops has the timers that stop pods at their activeDeadlineSeconds, by allocation ID.
	stops map[string]*time.Timer
	// resizes has the timers of [runs.followSizes].
	resizes map[string]*time.Timer
	// deadlines has the stored deadlines of allocations; see stop.go.
	deadlines map[string]podtime.Deadline
	// lostMounts has the [agentapi.Run.LostMount] of allocations.
	lostMounts map[string]string
	// connecting has the allocations for which [runs.connect] runs.
	connecting map[string]bool
	// awaited has the allocations that Nomad has connected after a reboot, and whose wait for the pod network has begun.
	awaited map[string]bool
	// loaded is closed when the record files of all containers have been read once, and the agent has found its VMs.
	loaded chan struct{}
	// stamps maps an allocation ID to the [agentapi.Stamp] of its files.
	stamps sync.Map
}

// podContainer is what the agent knows about one container of a pod.
type podContainer struct {
	agentapi.Run
	// markedDone is true if other containers can start without waiting for this one. nomad-kubelet sets it (through
	// serveDone) if the agent missed the exit of an init container, or if Nomad could not start the container.
	markedDone bool
	version    int // incremented at each change
	// ephemeral is true for the inputs of an ephemeral container. It runs under the name of its own allocation.
	ephemeral bool
	image     imageState
	// connectedFor is the WaitingID for which the agent has looked at the sandbox.
	connectedFor string
	// policiesAwaitedFor is the WaitingID for which the wait for the NetworkPolicies has begun, and policiesHoldFor the
	// one for which it has ended.
	policiesAwaitedFor, policiesHoldFor string
	// namespaces is from the inputs.
	namespaces podns.Kind
}

func newRuns(dir podruns.Dir, allocations string, docker client.APIClient, log hclog.Logger) *runs {
	r := &runs{
		Dir: dir, Allocations: allocations, Docker: docker, Images: &imagepull.Puller{Docker: docker}, Log: log,
		stops: map[string]*time.Timer{}, deadlines: map[string]podtime.Deadline{}, lostMounts: map[string]string{},
		loaded: make(chan struct{}), ctx: context.Background(), connecting: map[string]bool{},
		resizes: map[string]*time.Timer{}, Volumes: newImageVolumes(allocations, docker), awaited: map[string]bool{},
		containers: map[string]*podContainer{}, changed: make(chan struct{}), subscribers: map[*subscriber]bool{},
	}
	r.sandboxes = newSandboxes(r)
	return r
}

// begin creates r.Lifecycle, watches r.Dir, and reads the record files of all containers. The returned function
// processes later changes until ctx ends.
func (r *runs) begin(ctx context.Context, o lifecycle.Options) (follow func() error, err error) {
	r.ctx, o.Runs, o.Log = ctx, r.Dir, r.Log
	o.Changed, o.Event, o.Probed = r.stateChanged, r.event, r.probed
	r.Lifecycle = lifecycle.New(ctx, o)
	watcher, err := fsnotify.NewWatcher()
	if err == nil {
		err = watcher.Add(string(r.Dir))
	}
	if err != nil {
		return nil, fmt.Errorf("watch container records: %w", err)
	}
	if err := r.keepLogs(ctx); err != nil {
		return nil, err
	}
	if err := r.Dir.RestoreAll(r.Allocations); err != nil {
		r.Log.Warn("restoring container records failed", "error", err)
	}
	since := r.readAll()
	r.adoptClaims(ctx)
	r.resumeInputs()
	return func() error {
		close(r.loaded)
		defer r.Lifecycle.Wait()
		defer watcher.Close()
		go r.followDocker(ctx, since)
		go r.measureDisks(ctx)
		go r.renameSandboxes(ctx)
		r.follow(ctx, watcher)
		return nil
	}, nil
}

func (r *runs) follow(ctx context.Context, watcher *fsnotify.Watcher) {
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-watcher.Events:
			if name, ok := podruns.Name(e.Name); ok && !e.Has(fsnotify.Remove) {
				r.read(ctx, name)
			}
		case err := <-watcher.Errors: // events were lost
			r.Log.Warn("watching container records failed", "error", err)
			r.readAll()
		}
	}
}

// readAll reads the record files of all containers.
//
// The agent misses exit codes while it is down. To get them, the caller must replay Docker's events from the returned
// time.
func (r *runs) readAll() (since time.Time) {
	since = time.Now()
	names, err := r.Dir.Names()
	if err != nil {
		r.Log.Warn("listing container records failed", "error", err)
	}
	for _, name := range names {
		r.read(context.Background(), name)
		r.mu.Lock()
		if c := r.containers[name]; c != nil && !c.Started.IsZero() && c.Started.Before(since) &&
			(c.Running() || c.Last() != nil && c.Last().Code == nil) {
			since = c.Started
		}
		r.mu.Unlock()
	}
	return since
}

// read loads a container's record file and updates the container's state. It then lets waiting containers of the same
// allocation start, if their wait is over.
func (r *runs) read(ctx context.Context, name string) {
	r.readMu.Lock()
	defer r.readMu.Unlock()
	run, err := r.Dir.Read(name)
	codes, codesErr := r.Dir.ExitCodes(name)
	if err := errors.Join(err, codesErr); err != nil {
		r.Log.Warn("reading container record failed", "container", name, "error", err)
		return
	}
	if _, err := os.Stat(run.Allocation); errors.Is(err, fs.ErrNotExist) {
		r.delete(name) // Nomad removed the allocation while the agent was down, or while the container was exiting
		return
	}
	if filepath.Dir(run.Allocation) != r.Allocations {
		return // the record belongs to another Nomad client
	}
	for i := range run.Ends {
		if code, ok := codes[run.Ends[i].ID]; ok {
			run.Ends[i].Code = &code
		}
	}
	if run.Running() && run.DockerImage == "" { // the runtime of the first release records neither image nor signal
		run.ImageStopSignal = r.stopSignal(ctx, run.ID)
	}
	r.noteLostKernel(name)
	r.Lifecycle.Update(name, run)
	newRun := false
	r.update(name, func(c *podContainer) {
		image, start := c.Image, c.NextStart
		if newRun = run.ID != c.ID; newRun {
			image, start = "", agentapi.Start{PullTime: start.PullTime}
		}
		c.markedDone = c.markedDone && (c.Rebooted || !run.Rebooted)
		c.Run = agentapi.Run{Run: run, State: r.Lifecycle.State(name), Image: image, NextStart: start,
			ResizeError: c.ResizeError, LANAddress: c.LANAddress}
	})
	if newRun {
		go r.readImage(ctx, name, run.ID, run.DockerImage)
		go r.preserve(name, run)
		r.scheduleStop(podruns.Allocation(name))
	}
	r.followInputs(name, run)
	r.allowStarts(ctx, podruns.Allocation(name))
	r.sandboxes.removeIfEnded(podruns.Allocation(name))
}

// stopSignal asks Docker for the stop signal of a container. It returns "" for a VM, or if Docker does not answer.
func (r *runs) stopSignal(ctx context.Context, id string) string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	c, err := r.Docker.ContainerInspect(ctx, id, client.ContainerInspectOptions{})
	if err != nil || c.Container.Config == nil {
		return ""
	}
	return c.Container.Config.StopSignal
}

// readImage stores the image ID of a container that has just started. dockerImage is used if the container is
// already gone. It is empty for a VM, or if the runtime is old.
func (r *runs) readImage(ctx context.Context, name, id, dockerImage string) {
	image, err := imageID(ctx, r.Docker, name, id, dockerImage)
	if errdefs.IsNotFound(err) {
		image = dockerImage // Nomad has deleted the image or the container
	} else if err != nil {
		r.Log.Warn("reading the image ID of a container failed", "container", name, "error", err)
		return
	}
	r.updateKnown(name, func(c *podContainer) {
		if c.ID == id {
			c.Image = image
		}
	})
}

func (r *runs) update(name string, f func(*podContainer)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.containers[name] == nil {
		r.containers[name] = &podContainer{}
	}
	f(r.containers[name])
	r.containers[name].version++
	r.notifyLocked()
}

// updateKnown is [runs.update], but does not bring back a container that was forgotten.
func (r *runs) updateKnown(name string, f func(*podContainer)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.containers[name]; c != nil {
		f(c)
		c.version++
		r.notifyLocked()
	}
}

func (r *runs) notifyLocked() {
	close(r.changed)
	r.changed = make(chan struct{})
}

// stateChanged stores a container's new hook and probe results, and checks whether waiting containers may start.
func (r *runs) stateChanged(name string) {
	r.updateKnown(name, func(c *podContainer) { c.State = r.Lifecycle.State(name) })
	r.allowStarts(context.Background(), podruns.Allocation(name))
}

// forget deletes the states and records of the containers of an allocation.
func (r *runs) forget(allocation string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var aliases []string
	for name, c := range r.containers {
		if podruns.Allocation(name) == allocation {
			delete(r.containers, name)
			r.delete(name)
			if c.image.cancel != nil {
				c.image.cancel()
			}
			if c.image.used {
				aliases = append(aliases, name)
			}
		}
	}
	go r.removeAliases(r.ctx, aliases...)
	r.notifyLocked()
	r.cancelStopLocked(allocation)
	delete(r.deadlines, allocation)
	delete(r.lostMounts, allocation)
	delete(r.resizes, allocation)
	delete(r.awaited, allocation)
	r.stamps.Delete(allocation)
	if err := r.Dir.DeleteAllocation(allocation); err != nil {
		r.Log.Warn("deleting allocation record failed", "allocation", allocation, "error", err)
	}
}

func (r *runs) delete(name string) {
	r.Lifecycle.Update(name, podruns.Run{}) // ends the probes
	if err := r.Dir.Delete(name); err != nil {
		r.Log.Warn("deleting container record failed", "container", name, "error", err)
	}
}

// serveDone marks a container as done, so that the other containers of its pod no longer wait for it.
func (r *runs) serveDone(w http.ResponseWriter, q *http.Request) {
	name := q.URL.Query().Get(agentapi.ContainerParam)
	r.update(name, func(c *podContainer) { c.markedDone = true })
	r.allowStarts(context.WithoutCancel(q.Context()), podruns.Allocation(name))
}
