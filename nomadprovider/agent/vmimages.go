package agent

import (
	"context"
	"io"
	"io/fs"
	"os"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// diskLabel is the label of the containers that copyImage creates.
const diskLabel = "nomad-kubelet.io/disk-image"

// copyImage copies a VM disk from a container image into the cache, and returns the cached file. For the copy, it
// creates a temporary container but does not start it.
func (a *Agent) copyImage(ctx context.Context, i *agentapi.Image, events imagepull.Events) (*os.File, error) {
	image := inputs.Image{Name: i.Source, Policy: inputs.Policy(i.Policy), Logins: i.Logins}
	if len(i.Logins) == 0 && i.Username != "" { // from an older nomad-kubelet
		image.Logins = []inputs.Login{{Username: i.Username, Password: i.Password}}
	}
	id, err := a.runs.Images.Get(ctx, image, events)
	if err != nil {
		return nil, err
	}
	return a.vms.images.Copy(ctx, id, i.Path, func(path string) (io.ReadCloser, error) {
		c, err := a.Docker.ContainerCreate(ctx, client.ContainerCreateOptions{
			// Docker needs a command to create a container. This dummy command never runs.
			Config: &container.Config{Image: id, Cmd: []string{"none"}, Labels: map[string]string{diskLabel: ""}},
		})
		if err != nil {
			return nil, err
		}
		files, err := a.Docker.CopyFromContainer(ctx, c.ID, client.CopyFromContainerOptions{SourcePath: path})
		if err != nil {
			a.removeContainer(ctx, c.ID)
			if errdefs.IsNotFound(err) {
				err = fs.ErrNotExist
			}
			return nil, err
		}
		return closeHook{files.Content, func() { a.removeContainer(ctx, c.ID) }}, nil
	})
}

// closeHook calls a function after Close.
type closeHook struct {
	io.ReadCloser
	closed func()
}

func (c closeHook) Close() error {
	defer c.closed()
	return c.ReadCloser.Close()
}

func (a *Agent) removeContainer(ctx context.Context, id string) {
	options := client.ContainerRemoveOptions{Force: true, RemoveVolumes: true}
	if _, err := a.Docker.ContainerRemove(context.WithoutCancel(ctx), id, options); err != nil {
		a.Log.Warn("removing disk image container failed", "container", id, "error", err)
	}
}

// removeDiskContainers removes leftover temporary containers. copyImage leaves one behind if the agent is killed during
// a copy.
func (a *Agent) removeDiskContainers(ctx context.Context) {
	left, err := a.Docker.ContainerList(ctx, client.ContainerListOptions{
		All: true, Filters: make(client.Filters).Add("label", diskLabel),
	})
	if err != nil {
		a.Log.Debug("listing disk image containers failed", "error", err)
	}
	for _, c := range left.Items {
		a.removeContainer(ctx, c.ID)
	}
}
