package imagepull

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
)

// The record is in Docker's data-root, so that it lasts as long as the images, also if Nomad's data_dir is deleted.
const (
	recordDir  = "nomad-kubelet-pulls"
	recordFile = "images.json"
)

// DataRoot returns Docker's data-root. It asks Docker until it has one answer.
func (p *Puller) DataRoot(ctx context.Context) (string, error) {
	if root := p.dataRoot.Load(); root != nil {
		return *root, nil
	}
	info, err := p.Docker.Info(ctx, client.InfoOptions{})
	if err != nil {
		return "", fmt.Errorf("ask Docker for its data-root: %w", err)
	}
	p.dataRoot.Store(&info.Info.DockerRootDir)
	return info.Info.DockerRootDir, nil
}

// read returns the record. It needs no lock, because the file is replaced atomically.
func (p *Puller) read(ctx context.Context) (*record, error) {
	root, err := p.DataRoot(ctx)
	if err != nil {
		return nil, err
	}
	r := &record{Salt: rand.Text(), Images: map[string]sources{}, Pulls: map[string]intent{}}
	path := filepath.Join(root, recordDir, recordFile)
	switch data, err := os.ReadFile(path); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case json.Unmarshal(data, r) != nil || r.Images == nil || r.Pulls == nil:
		return nil, fmt.Errorf("%s is damaged: delete the client's private images, and then this file", path)
	}
	return r, nil
}

// update changes the record under a lock, because the agents of several Nomad clients can share one Docker.
func (p *Puller) update(ctx context.Context, change func(*record, localImages)) error {
	root, err := p.DataRoot(ctx)
	if err != nil {
		return err
	}
	path := filepath.Join(root, recordDir)
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	lock, err := filelock.Exclusive(ctx, filepath.Join(path, "lock"))
	if err != nil {
		return err
	}
	defer lock.Close()
	r, images, err := p.inventory(ctx)
	if err != nil {
		return err
	}
	for id := range p.used.Range {
		if _, exists := images[id.(string)]; !exists {
			p.used.Delete(id)
		}
	}
	before, _ := json.Marshal(r) // the type always marshals
	r.adopt(images)
	change(r, images)
	after, _ := json.Marshal(r)
	if bytes.Equal(before, after) {
		return nil
	}
	dir, err := safedir.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Replace(recordFile, func(f *os.File) error { _, err := f.Write(after); return err })
}

// inventory returns the record and Docker's images.
func (p *Puller) inventory(ctx context.Context) (*record, localImages, error) {
	list, err := p.Docker.ImageList(ctx, client.ImageListOptions{All: true})
	if err != nil {
		return nil, nil, err
	}
	images := localImages{}
	for _, i := range list.Items {
		images[i.ID] = validNames(i.RepoTags, i.RepoDigests)
	}
	r, err := p.read(ctx)
	return r, images, err
}

// validNames omits the "<none>" that older versions of Docker report for an image without a name.
func validNames(tags, digests []string) []string {
	return slices.DeleteFunc(slices.Concat(tags, digests), func(name string) bool { return repository(name) == "" })
}
