package agent

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagevolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
)

func newImageVolumes(allocations string, docker client.APIClient) *imagevolume.Store {
	return &imagevolume.Store{
		Dir:   filepath.Join(filepath.Dir(allocations), "nomad-kubelet-image-volumes"),
		Links: inputsOf("*").ImageVolume("*"),
		Save: func(ctx context.Context, id string) (io.ReadCloser, error) {
			return docker.ImageSave(ctx, []string{id})
		},
	}
}

// getVolume prepares an image volume. Each pod proves its right to the image, also if the client has a copy.
func (r *runs) getVolume(ctx context.Context, allocation string, v inputs.ImageVolume, events imagepull.Events) error {
	id, err := r.Images.Get(ctx, v.Image, events)
	if err == nil {
		err = r.Volumes.Link(ctx, id, inputsOf(allocation).ImageVolume(v.Name))
		go r.collectVolumes() // the pod can be gone
	}
	if err != nil {
		return fmt.Errorf("image %q: volume %s: %w", v.Image.Name, v.Name, err)
	}
	return nil
}

func (r *runs) collectVolumes() {
	if err := r.Volumes.Collect(); err != nil {
		r.Log.Warn("deleting unused image volumes failed", "error", err)
	}
}
