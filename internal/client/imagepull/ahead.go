package imagepull

import (
	"context"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
)

// need calls [Puller.Need].
func (p *Puller) need(name string) (done func()) {
	if p.Need == nil {
		return func() {}
	}
	return p.Need(imageapi.KeyOf(name))
}

// PullAhead pulls an image for no pod in particular, and so with only the client's own logins.
func (p *Puller) PullAhead(ctx context.Context, key imageapi.Key) error {
	if IsAlias(string(key)) {
		return ErrInvalidName
	}
	_, err := p.pullAndRecord(ctx, string(key), nil)
	return err
}

// RemoveName takes a name from an image that an agent has pulled. Docker deletes the image with its last name, unless a
// container has it. A tag can take the digest with it, so an image that a pod has used keeps all its names.
func (p *Puller) RemoveName(ctx context.Context, key imageapi.Key) error {
	name := string(key)
	got, err := p.inspect(ctx, name)
	if _, used := p.used.Load(got.ID); used || got.ID == "" || err != nil {
		return err
	}
	r, err := p.read(ctx)
	if err != nil {
		return err
	}
	if r.adopt(localImages{got.ID: validNames(got.RepoTags, got.RepoDigests)}); !r.Images[got.ID].has(name) {
		return nil
	}
	_, err = p.Docker.ImageRemove(ctx, name, client.ImageRemoveOptions{})
	if errdefs.IsNotFound(err) || errdefs.IsConflict(err) {
		return nil
	}
	return err
}

// Images returns Docker's images that a pod can name.
func (p *Puller) Images(ctx context.Context) (all []imageapi.Image, _ error) {
	list, err := p.Docker.ImageList(ctx, client.ImageListOptions{})
	for _, i := range list.Items {
		image := imageapi.Image{Bytes: i.Size}
		for _, name := range validNames(i.RepoTags, i.RepoDigests) {
			key := imageapi.KeyOf(name)
			if repository(name) != repository(placeholderName) && len(image.Keys) < imageapi.MostKeys &&
				!slices.Contains(image.Keys, key) {
				image.Keys = append(image.Keys, key)
			}
		}
		if slices.Sort(image.Keys); len(image.Keys) > 0 {
			all = append(all, image)
		}
	}
	return all, err
}
