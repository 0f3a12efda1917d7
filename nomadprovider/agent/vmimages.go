package agent

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskunpack"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmupload"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmimage"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// imageError means that the agent cannot fetch a disk image.
type imageError struct{ error }

func (e *imageError) Unwrap() error { return e.error }

// prepareBase gets the image of a root disk that is not in a claim. Only its entry has the size that the image must
// fit. If the VM uses a copy of a file of the client, the entry then names that.
func (a *Agent) prepareBase(ctx context.Context, m *podVM, v *agentapi.VM, e *agentapi.Entry) error {
	if e.Base == "" || !m.Needs(e.Disk) {
		return nil
	}
	linked, err := a.linkRootImage(ctx, m, v, e.Base, e.SizeMB)
	if linked {
		e.Base = filepath.Base(vmspec.Image) // in the directory of the disk
	}
	return err
}

// linkRootImage creates the link [vmspec.Image], if the root disk needs it. base is the file that nomad-kubelet has
// named: that link, or a file of the client.
func (a *Agent) linkRootImage(ctx context.Context, m *podVM, v *agentapi.VM, base string, sizeMB int64) (bool, error) {
	image := v.Image
	if filepath.IsAbs(base) {
		image = &agentapi.Image{Source: base}
	}
	if image == nil || vmupload.Is(image.Source) || !m.Needs(vmspec.Image) {
		return false, nil
	}
	return a.linkImage(ctx, m, v.Log, image, vmspec.Image, sizeMB)
}

// linkImage adds an image to the cache if necessary, and creates a link to it in the VM's directory. It creates none
// for a file of the client that needs no unpacking. sizeMB is the size of the image's disk, or 0.
func (a *Agent) linkImage(
	ctx context.Context, m *podVM, log string, i *agentapi.Image, link string, sizeMB int64,
) (linked bool, err error) {
	isRoot := link == vmspec.Image
	if link = m.path(link); !exists(link) {
		events := a.runs.pullEvents(log)
		cache := a.vms.images.For(diskunpack.Request{Disk: diskSize(sizeMB), Events: events})
		image, err := a.getImage(ctx, cache, i, isRoot, events)
		if image != nil {
			defer image.Close()
		}
		if err == nil && isRoot {
			err = checkDiskArch(image, i.Source)
		}
		if err == nil && image != nil {
			err = vmimage.Link(image.Name(), link)
		}
		if err != nil {
			return false, &imageError{err}
		} else if image == nil {
			return false, nil
		}
	}
	a.vms.mu.Lock()
	defer a.vms.mu.Unlock()
	return true, m.lockImages()
}

func diskSize(mb int64) diskunpack.DiskSize { return diskunpack.DiskSize(min(mb, 1<<40) << 20) }

// getImage returns an image from its kind of source. Only a new root disk asks for the current one, because a resumed
// guest must find the CD that it had.
func (a *Agent) getImage(
	ctx context.Context, cache *vmimage.Cache, i *agentapi.Image, isRoot bool, events imagepull.Events,
) (*os.File, error) {
	if filepath.IsAbs(i.Source) {
		return cache.Import(ctx, i.Source)
	}
	release, err := a.shares().downloads.Acquire(ctx, tenant.Of(ctx), 1)
	if err != nil {
		return nil, err
	}
	defer release()
	if !strings.Contains(i.Source, "://") {
		return a.copyImage(ctx, cache, i, events)
	}
	defer a.imageChanges.Add(1)
	if a.prePulls != nil {
		defer a.prePulls.Need(imageapi.Source{Name: i.Source, Checksum: i.Checksum}.Key())()
	}
	return cache.Fetch(ctx, vmimage.URL{
		Address: i.Source, Checksum: i.Checksum, Policy: i.Policy, Current: isRoot, PrivateHosts: i.PrivateHosts,
	})
}

// diskLabel is the label of the containers that copyImage creates.
const diskLabel = "nomad-kubelet.io/disk-image"

// copyImage copies a VM disk from a container image into the cache, and returns the cached file. For the copy, it
// creates a temporary container but does not start it.
func (a *Agent) copyImage(
	ctx context.Context, cache *vmimage.Cache, i *agentapi.Image, events imagepull.Events,
) (*os.File, error) {
	image := inputs.Image{Name: i.Source, Policy: inputs.Policy(i.Policy), Logins: i.Logins}
	if len(i.Logins) == 0 && i.Username != "" { // from an older nomad-kubelet
		image.Logins = []inputs.Login{{Username: i.Username, Password: i.Password}}
	}
	id, err := a.runs.Images.Get(ctx, image, events)
	if err == nil {
		err = a.checkImageArch(ctx, id)
	}
	if err != nil {
		return nil, err
	}
	return cache.Copy(ctx, id, i.Path, func(path string) (io.ReadCloser, error) {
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
