package imagepull

import (
	"context"
	"slices"
	"strings"

	"github.com/moby/moby/client"
)

// confirm asks the registry for an image that a pull may have got without it: if Docker has the manifest of a digest, a
// pull succeeds with any login, and in any repository. The request counts towards the limit of Docker Hub, and ignores
// some mirrors. So it follows the pull, and only for an image ID that may be private.
func (p *Puller) confirm(ctx context.Context, key, name, auth string) error {
	if !strings.Contains(name, "@") {
		return nil
	}
	got, err := p.Docker.ImageInspect(ctx, name)
	if err != nil {
		return err
	}
	r, err := p.read(ctx)
	if err != nil || !r.mayBePrivate(key, got.ID, validNames(got.RepoTags, got.RepoDigests)) {
		return err
	}
	_, err = p.Docker.DistributionInspect(ctx, name, client.DistributionInspectOptions{EncodedRegistryAuth: auth})
	if from := r.Images[got.ID]; err != nil && from.certain() && !from.has(name) {
		_, _ = p.Docker.ImageRemove(ctx, name, client.ImageRemoveOptions{}) // the name would only keep the image on the disk
	}
	return err
}

// mayBePrivate reports whether the result of the pull with a key may be in Docker because of another pod's login. The
// image's names prove nothing: Docker stores an image before it names it, and a pull by digest can name it first.
func (r *record) mayBePrivate(key, id string, _ []string) bool {
	own, from := r.Pulls[key], r.Images[id]
	if from[own.Repository].Open {
		return false
	}
	for _, a := range from {
		// An entry that admits nobody is from an interrupted pull, unless the image has appeared during this one.
		if len(a.Logins) > 0 || !a.Open && slices.Contains(own.Before, id) {
			return true
		}
	}
	for k, other := range r.Pulls {
		if k != key && !other.Open && !slices.Contains(other.Before, id) {
			return true
		}
	}
	return false
}
