package agent

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmimage"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// prepareMachine fetches the images of a VM, and creates its root volume's files. A root disk that exists needs no
// image.
func (a *Agent) prepareMachine(ctx context.Context, m *podVM, v *agentapi.VM) error {
	images := map[string]*agentapi.Image{}
	if v.Image != nil {
		images[vmspec.Image] = v.Image
	}
	for i := range v.CDs {
		images[vmspec.CD(i)] = &v.CDs[i]
	}
	if root := v.Machine.Root; root != nil && m.Needs(vmspec.RootDisk) {
		volume := root.Dir
		if volume == "" {
			var err error
			if volume, err = m.volumeDir(root.Persistent); err != nil {
				return err
			}
		}
		if _, err := linkOnce(volume, m.path(vmspec.State)); err != nil {
			return err
		}
	}
	for link, image := range images {
		if !m.Needs(link) {
			continue
		}
		if err := a.fetchImage(ctx, image, m.path(link), a.runs.pullEvents(v.Log)); err != nil {
			return &imageError{err}
		}
	}
	a.vms.mu.Lock()
	err := m.lockImages()
	a.vms.mu.Unlock()
	if err != nil {
		return err
	}
	return m.Prepare(ctx, v.Machine)
}

// linkOnce creates the link to a claim or its disk, and returns the target. A link that exists never moves, because
// qemu may use its files.
func linkOnce(target, link string) (string, error) {
	if err := os.Symlink(target, link); !errors.Is(err, fs.ErrExist) {
		return target, err
	}
	return os.Readlink(link)
}

// lockImages locks the cached images to which the VM has links.
func (m *podVM) lockImages() error {
	if m.images == nil {
		m.images = map[string]*os.File{}
	}
	links := []string{m.path(vmspec.Image)}
	cds, _ := filepath.Glob(m.path(strings.TrimSuffix(vmspec.CD(0), "0")) + "?") // the pattern is valid
	for _, link := range append(links, cds...) {
		if m.images[link] != nil {
			continue
		}
		switch image, err := vmimage.OpenLocked(link); {
		case err == nil:
			m.images[link] = image
		case !errors.Is(err, fs.ErrNotExist):
			return err
		}
	}
	return nil
}

func (m *podVM) unlockImages() {
	for _, image := range m.images {
		image.Close()
	}
}

// imageError means that the agent cannot fetch a disk image.
type imageError struct{ error }

func (e *imageError) Unwrap() error { return e.error }

// fetchImage adds a VM's disk image to the cache if necessary, and creates a link to the cached file.
func (a *Agent) fetchImage(ctx context.Context, i *agentapi.Image, link string, events imagepull.Events) error {
	if _, err := os.Stat(link); err == nil {
		return nil
	}
	release, err := a.shares().downloads.Acquire(ctx, tenant.Of(ctx), 1)
	if err != nil {
		return err
	}
	defer release()
	var image *os.File
	if strings.Contains(i.Source, "://") {
		image, err = a.vms.images.Fetch(ctx, vmimage.URL{
			Address: i.Source, Checksum: i.Checksum, Policy: i.Policy, PrivateHosts: i.PrivateHosts,
		})
	} else {
		image, err = a.copyImage(ctx, i, events)
	}
	if err != nil {
		return err
	}
	defer image.Close()
	return vmimage.Link(image.Name(), link)
}

// dialScreen connects to the screen of an allocation's VM. It returns nil, nil if the port is not that of a screen.
func (a *Agent) dialScreen(ctx context.Context, allocation string, port int32) (net.Conn, error) {
	a.vms.mu.Lock()
	m := a.vms.byAllocation[allocation]
	a.vms.mu.Unlock()
	if m == nil || port != vmspec.ScreenPort || !m.HasScreen() {
		return nil, nil
	}
	return (&net.Dialer{}).DialContext(ctx, "unix", m.path(vmspec.Screen))
}
