package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/hashicorp/go-hclog"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/registrylogin"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// A job names each image by a local alias. When the inputs of a container arrive, the agent gives the alias to the
// image if Docker has it and the pod may use it, and otherwise to a placeholder. So Nomad can create the container. If
// the image needs a pull, the runtime asks the agent for permission to start. The agent pulls, moves the alias, and
// then allows the start.
//
// A container in the placeholder costs as much as the real one. So if its turn has come, the pull gets a head start.

// imageState is the state of a container's image. [runs.mu] guards all fields but the first.
type imageState struct {
	// alias is held while the alias changes.
	alias sync.Mutex
	// used is true if the container has inputs, and so an alias.
	used bool
	// headStart ends when the placeholder is due. It is nil before the first pull. The lock alias guards it.
	headStart context.Context
	// tried is the image of the latest pull.
	tried inputs.Image
	// cancel ends the running pull. It is nil if there is none.
	cancel   context.CancelFunc
	pulling  context.Context // ends with the latest pull
	failures int
	retryAt  time.Time
}

func inputsOf(allocation string) inputs.Dir { return inputs.In(podfiles.Dir(allocation)) }

// resumeInputs finds the containers that had their inputs before the agent started.
func (r *runs) resumeInputs() {
	owners, _ := filepath.Glob(filepath.Join(podfiles.Dir("*"), podfiles.Owner)) // the pattern is valid
	for _, link := range owners {
		if owner, err := os.Readlink(link); err == nil && filepath.Dir(owner) == r.Allocations {
			if _, err := r.addInputs(filepath.Base(owner)); err != nil {
				r.Log.Warn("reading container inputs failed", "allocation", filepath.Base(owner), "error", err)
			}
			if allocation := filepath.Base(owner); r.sandboxes.begin(allocation) {
				r.sandboxes.changed(allocation)
				r.sandboxes.removeIfEnded(allocation)
			}
		}
	}
}

// addInputs adds the containers that have inputs in an allocation. It returns those that do not run.
func (r *runs) addInputs(allocation string) (idle map[*imageState]inputs.Container, err error) {
	all, err := inputsOf(allocation).List()
	idle = map[*imageState]inputs.Container{}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, in := range all {
		name := assume.ContainerName(allocation, in.Task)
		if r.containers[name] == nil {
			r.containers[name] = &podContainer{}
		}
		c := r.containers[name]
		c.namespaces = in.Namespaces
		if c.Log, c.ephemeral, c.image.used = in.Log, in.Ephemeral, true; !c.Running() {
			idle[&c.image] = in
		}
	}
	return idle, err
}

// inputsChanged makes sure that Nomad can create the containers of an allocation, and lets those start that can.
func (r *runs) inputsChanged(ctx context.Context, allocation string) error {
	idle, err := r.addInputs(allocation)
	for state, in := range idle {
		state.alias.Lock()
		if aliasErr := r.createAlias(ctx, allocation, state, &in); aliasErr != nil {
			err = errors.Join(err, fmt.Errorf("prepare image %q: %w", in.Image.Name, aliasErr))
		}
		state.alias.Unlock()
	}
	r.sandboxes.begin(allocation) // only now, because Nomad needs the aliases first
	for name, run := range r.runsOf(allocation) {
		r.followInputs(name, run)
	}
	r.allowStarts(context.WithoutCancel(ctx), allocation)
	return err
}

// createAlias creates the alias of a container unless it exists. The caller holds [imageState.alias].
func (r *runs) createAlias(ctx context.Context, allocation string, state *imageState, in *inputs.Container) error {
	if state.headStart != nil && state.headStart.Err() == nil {
		return nil
	}
	if id, err := r.Images.Local(ctx, runtimespec.Alias(allocation, in.Task)); id != "" || err != nil {
		return err
	}
	id, err := r.Images.Usable(ctx, in.Image)
	alias := inputs.Alias{ID: id, Placeholder: id == ""}
	switch {
	case err != nil:
	case alias.Placeholder && state.headStart == nil && r.pullFirst(allocation, in):
		return nil
	case alias.Placeholder:
		alias.ID, err = r.Images.Placeholder(ctx)
	case in.Image.Policy != inputs.Always:
		alias.Name = in.Image.Name
		r.pullEvents(in.Log).Present(alias.Name)
	}
	if err != nil {
		return err
	}
	return r.moveAlias(ctx, allocation, in.Task, alias)
}

// moveAlias gives the alias of a container to an image. The caller holds [imageState.alias].
func (r *runs) moveAlias(ctx context.Context, allocation, task string, to inputs.Alias) error {
	tag := client.ImageTagOptions{Source: to.ID, Target: runtimespec.Alias(allocation, task)}
	if _, err := r.Docker.ImageTag(ctx, tag); err != nil {
		return err
	}
	return inputsOf(allocation).WriteAlias(task, to)
}

// cleanAliases removes the aliases of allocations that Nomad has removed while the agent was down.
func (r *runs) cleanAliases(ctx context.Context) {
	images, err := r.Docker.ImageList(ctx, client.ImageListOptions{
		Filters: make(client.Filters).Add("reference", runtimespec.AliasRepository),
	})
	if err != nil {
		r.Log.Debug("listing image aliases failed", "error", err)
	}
	for _, image := range images.Items {
		for _, tag := range image.RepoTags {
			name, _ := strings.CutPrefix(tag, runtimespec.AliasRepository+":")
			allocation, task := assume.SplitContainerName(name)
			// Another Nomad client can use the same Docker. Its allocations are elsewhere, but their files are here.
			if task != "" && name != tag && !exists(filepath.Join(r.Allocations, allocation)) &&
				!exists(podfiles.Dir(allocation)) {
				r.removeAliases(ctx, name)
			}
		}
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// removeAliases removes the aliases of containers. The images stay until Nomad collects them.
func (r *runs) removeAliases(ctx context.Context, names ...string) {
	for _, name := range names {
		alias := runtimespec.Alias(assume.SplitContainerName(name))
		if _, err := r.Docker.ImageRemove(ctx, alias, client.ImageRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
			r.Log.Warn("removing an image alias failed", "alias", alias, "error", err)
		}
	}
}

// ownLogins returns a function that finds the Nomad client's own logins for an image.
func ownLogins(nomad registrylogin.Nomad, log hclog.Logger) func(context.Context, string) []inputs.Login {
	return func(ctx context.Context, image string) []inputs.Login {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		logins, err := nomad.Logins(ctx, image)
		if err != nil {
			log.Warn("reading the Nomad client's registry logins failed", "image", image, "error", err)
		}
		return logins
	}
}

// pullEvents sends the events of a pull to nomad-kubelet. log is the container's [runtimespec.LogName].
func (r *runs) pullEvents(log string) imagepull.Events {
	return func(reason, message string) {
		r.publish(agentapi.Change{Log: log, Event: &agentapi.Event{Reason: reason, Message: message}})
	}
}
