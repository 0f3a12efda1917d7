package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// preparedLocked reports whether a container whose turn has come has its images and a valid environment. If not, it
// starts a pull when one is due, and tells nomad-kubelet what is missing.
func (r *runs) preparedLocked(name string, c *podContainer) bool {
	allocation, task := assume.SplitContainerName(name)
	in, err := inputsOf(allocation).Read(task)
	if err != nil {
		r.Log.Warn("reading container inputs failed", "container", name, "error", err)
	}
	if err != nil || in.Task == "" {
		return false
	}
	c.namespaces = in.Namespaces // a restarted agent gets here before [runs.resumeInputs]
	state, start := &c.image, c.NextStart
	start.Ready = in.Ready(c.ID)
	next := in.Missing
	if !in.HasImage(c.ID) {
		next = inputs.ImageVolume{Image: in.Image}
	}
	switch {
	case in.HasImage(c.ID) && in.Missing.Name == "":
		start.Problem, start.Message = "", in.Invalid
		if in.Invalid != "" {
			start.Problem = agentapi.ProblemConfig
		}
	case state.cancel != nil:
		if state.tried.Name != next.Image.Name {
			state.cancel()
		}
	case r.ctx.Err() != nil || r.Dir.StartsBlocked(name):
	case !state.tried.Equal(next.Image) || !time.Now().Before(state.retryAt):
		if state.tried.Name != next.Image.Name {
			state.failures, start = 0, agentapi.Start{}
		}
		state.pulling, state.cancel = context.WithCancel(tenant.With(r.ctx, tenant.OfLog(in.Log)))
		state.tried = next.Image
		go r.pull(state.pulling, allocation, c, &in.Container, next, c.ID)
	}
	r.setStartLocked(c, start)
	return start.Ready
}

func (r *runs) setStartLocked(c *podContainer, start agentapi.Start) {
	if c.NextStart != start {
		c.NextStart = start
		c.version++
		r.notifyLocked()
	}
}

// headStart must end before Nomad has used up its quick attempts; see aliasRestarts in package translate.
const headStart = 2500 * time.Millisecond

// pullFirst begins the pull for a new container whose turn has come, and reports whether it has. The alias follows when
// the pull or its head start ends. The caller holds [imageState.alias].
func (r *runs) pullFirst(allocation string, in *inputs.Container) bool {
	name := assume.ContainerName(allocation, in.Task)
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.containers[name]
	if c == nil || !in.First || c.ID != "" || r.preparedLocked(name, c) || c.image.cancel == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(c.image.pulling, headStart)
	c.image.headStart = ctx
	context.AfterFunc(ctx, func() {
		defer cancel()
		c.image.alias.Lock()
		defer c.image.alias.Unlock()
		if len(r.runsOf(allocation)) == 0 {
			return
		}
		if err := r.createAlias(r.ctx, allocation, &c.image, in); err != nil { // Nomad's next miss repeats it
			r.Log.Warn("creating an image alias failed", "container", name, "error", err)
		}
	})
	return true
}

// getImage gives the alias to a container's image, for the start after the run with the Docker ID lastRun.
func (r *runs) getImage(
	ctx context.Context, allocation string, s *imageState, in *inputs.Container, lastRun string,
) error {
	id, err := r.Images.Get(ctx, in.Image, r.pullEvents(in.Log))
	if err != nil {
		return err
	}
	s.alias.Lock()
	defer s.alias.Unlock()
	return r.moveAlias(ctx, allocation, in.Task, inputs.Alias{ID: id, Name: in.Image.Name, After: lastRun})
}

// pull makes one attempt to get the image of a volume, or that of the container if next has no name.
func (r *runs) pull(
	ctx context.Context, allocation string, c *podContainer, in *inputs.Container, next inputs.ImageVolume, lastRun string,
) {
	state, image, begun := &c.image, next.Image, time.Now()
	var err error
	if next.Name == "" {
		err = r.getImage(ctx, allocation, state, in, lastRun)
	} else {
		err = r.getVolume(ctx, allocation, next, r.pullEvents(in.Log))
	}
	again := func() { r.allowStarts(r.ctx, allocation) }
	defer again()
	r.mu.Lock()
	defer r.mu.Unlock()
	canceled := ctx.Err() != nil
	state.cancel()
	state.cancel, state.retryAt = nil, time.Time{}
	switch {
	case err == nil:
		state.failures = 0
		r.setStartLocked(c, agentapi.Start{PullTime: time.Since(begun)})
	case !canceled:
		state.failures++
		start := agentapi.Start{
			Problem: agentapi.ProblemPull, Message: err.Error(), Image: image.Name, Failures: state.failures,
		}
		if errors.Is(err, imagepull.ErrInvalidName) {
			start.Problem = agentapi.ProblemImageName
		} else if errors.Is(err, imagepull.ErrNeverPull) {
			start.Problem = agentapi.ProblemNeverPull
			start.Message = fmt.Sprintf("Container image %q is not present with pull policy of Never", image.Name)
		}
		delay := podtime.Backoff(state.failures + 1)
		if start.Problem != agentapi.ProblemPull {
			delay = podtime.Backoff(2) // no registry is asked
		}
		state.retryAt = time.Now().Add(delay)
		time.AfterFunc(delay, again)
		r.setStartLocked(c, start)
	}
}
