package agent

import (
	"context"
	"net/http"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskunpack"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmimage"
)

// prePullFile is in Nomad's data_dir.
const prePullFile = "nomad-kubelet-prepulls.json"

// serveWish handles [imageapi.WishPath].
func (a *Agent) serveWish(w http.ResponseWriter, r *http.Request) {
	var wish imageapi.Wish
	if err := readRequest(r, &wish); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	a.prePulls.Wish(wish)
}

// imageStore is Docker and the cache of VM images, as a prepull.Store.
type imageStore struct{ *Agent }

func (s imageStore) Has(ctx context.Context, source imageapi.Source) (bool, error) {
	if key := source.Key(); key.IsHash() {
		return slices.ContainsFunc(s.vms.images.Images(), func(i imageapi.Image) bool { return i.Keys[0] == key }), nil
	}
	id, err := s.runs.Images.Local(ctx, source.Name)
	return id != "", err
}

func (s imageStore) Get(ctx context.Context, source imageapi.Source) error {
	if !source.IsURL() {
		return s.runs.Images.PullAhead(ctx, source.Key())
	}
	defer s.imageChanges.Add(1)
	image, err := s.vms.images.For(diskunpack.Request{Disk: diskSize(source.DiskMB)}).
		Fetch(ctx, vmimage.URL{Address: source.Name, Checksum: source.Checksum, PrivateHosts: source.PrivateHosts})
	if err != nil {
		return err
	}
	return image.Close()
}

func (s imageStore) Remove(ctx context.Context, key imageapi.Key) error {
	defer s.imageChanges.Add(1)
	if !key.IsHash() {
		return s.runs.Images.RemoveName(ctx, key)
	}
	s.vms.images.Remove(key, s.linkedImages())
	return nil
}
