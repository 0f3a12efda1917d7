package imagepull

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// tidyInterval is the pause between two rounds of [Puller.Tidy].
const tidyInterval = 30 * time.Second

// Tidy removes deleted images and interrupted pulls from the record, until ctx ends. An image that an operator loads
// afterwards counts as preloaded. Tidy also restores the placeholder, which Nomad collects like any image.
func (p *Puller) Tidy(ctx context.Context, warn func(error)) {
	var stale map[string]bool
	for {
		_, _ = p.Placeholder(ctx) // the next round tries again
		if !timeutil.Sleep(ctx, tidyInterval) {
			return
		}
		var err error
		if stale, err = p.tidy(ctx, stale); err != nil && ctx.Err() == nil {
			warn(err)
		}
	}
}

// tidy returns the keys of the stale entries, and removes those that were also stale in the round before. The delay
// lets Docker finish an interrupted pull.
func (p *Puller) tidy(ctx context.Context, before map[string]bool) (stale map[string]bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, tidyInterval)
	defer cancel()
	if r, err := p.read(ctx); err != nil || len(r.Images)+len(r.Pulls) == 0 {
		return nil, err
	}
	stale = map[string]bool{}
	return stale, p.update(ctx, func(r *record, images localImages) {
		maps.DeleteFunc(r.Pulls, func(key string, pull intent) bool {
			_, running := p.running.Load(key)
			stale[key] = !running && pull.Owner == p.Owner
			return stale[key] && before[key]
		})
		maps.DeleteFunc(r.Images, func(id string, _ sources) bool {
			_, present := images[id]
			stale[id] = !present
			return stale[id] && before[id]
		})
	})
}

// RemoveUnused deletes the images that an agent has pulled and that nobody uses, and returns their number. An image is
// in use if it has a container, or a name in another repository, such as an alias or an operator's tag. It writes no
// file, because the disk may be full.
func (p *Puller) RemoveUnused(ctx context.Context) (removed int, errs error) {
	r, images, err := p.inventory(ctx)
	if err != nil {
		return 0, err
	}
	containers, err := p.Docker.ContainerList(ctx, client.ContainerListOptions{All: true})
	if err != nil {
		return 0, err
	}
	for _, c := range containers.Items {
		delete(images, c.ImageID)
	}
	for id, names := range images {
		from := r.Images[id]
		if len(names) == 0 && !from.certain() || slices.ContainsFunc(names, func(n string) bool { return !from.has(n) }) {
			continue
		}
		if err := p.remove(ctx, id, names); err == nil {
			removed++
		} else if !errdefs.IsConflict(err) { // somebody has begun to use it
			errs = errors.Join(errs, err)
		}
	}
	return removed, errs
}

// remove deletes an image without force. Docker does that only after the image has lost its names.
func (p *Puller) remove(ctx context.Context, id string, names []string) error {
	for _, name := range append(names, id) {
		if _, err := p.Docker.ImageRemove(ctx, name, client.ImageRemoveOptions{}); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	return nil
}
