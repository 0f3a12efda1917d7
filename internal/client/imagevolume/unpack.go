package imagevolume

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
)

// unpack replaces a directory by the files of an image. A container's export would be simpler, but Docker changes /dev
// and /etc in it.
func (s *Store) unpack(ctx context.Context, id, dir string) error {
	s.sizes.Delete(dir)
	// Only root may reach the setuid programs and the devices of an image.
	if err := errors.Join(
		os.MkdirAll(s.Dir, 0o700), safedir.RemoveAll(dir), os.Mkdir(dir, 0o755), os.Chmod(dir, 0o755),
	); err != nil {
		return err
	}
	ctx, stop := s.Reserve.Watch(ctx, dir)
	defer stop()
	if err := s.fill(ctx, id, dir); err != nil {
		return cmp.Or(context.Cause(ctx), s.Reserve.Check(dir), err)
	}
	return s.Reserve.Check(dir)
}

func (s *Store) fill(ctx context.Context, id, dir string) error {
	saved, err := s.Save(ctx, id)
	if err != nil {
		return err
	}
	defer saved.Close()
	file, err := os.CreateTemp(dir, "") // the order of the layers comes last
	if err != nil {
		return err
	}
	defer file.Close()
	if err := os.Remove(file.Name()); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { file.Close() })
	layers, err := copyLayers(file, saved)
	if !stop() || err != nil { // the file must not close while the child starts
		return cmp.Or(err, ctx.Err())
	}
	return applyLayers(ctx, dir, file, layers)
}

// copyLayers copies the output of docker save to a file, and returns the image's layers in order.
func copyLayers(file *os.File, saved io.Reader) (layers []extent, err error) {
	files, links := map[string]extent{}, map[string]string{}
	var manifest []struct{ Layers []string }
	for archive, offset := tar.NewReader(saved), int64(0); err == nil; {
		var h *tar.Header
		switch h, err = archive.Next(); {
		case err != nil:
		case h.Name == "manifest.json":
			err = json.NewDecoder(archive).Decode(&manifest)
		case h.Typeflag == tar.TypeSymlink: // a layer that the image has twice
			links[h.Name] = path.Join(path.Dir(h.Name), h.Linkname)
		case h.Typeflag == tar.TypeReg:
			files[h.Name], offset = extent{offset, h.Size}, offset+h.Size
			_, err = io.Copy(file, archive)
		}
	}
	if err != io.EOF {
		return nil, err
	}
	if len(manifest) != 1 {
		return nil, fmt.Errorf("got %d images from Docker: the volume needs a container image", len(manifest))
	}
	for _, name := range manifest[0].Layers {
		e, ok := files[cmp.Or(links[name], name)]
		if !ok {
			return nil, fmt.Errorf("the layer %s is not in Docker's copy: remove the image from the client", name)
		}
		layers = append(layers, e)
	}
	return layers, nil
}
