package vmimage

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// diskDir is the directory of the disk in a container image. KubeVirt's containerDisks use the same directory.
const diskDir = "/disk"

// Files reads a file or directory from a container image, and returns it as a tar archive. The error is
// [fs.ErrNotExist] if the path does not exist.
type Files func(path string) (io.ReadCloser, error)

// Copy extracts a VM disk from the container image with the given ID, unless the disk is already cached. It returns the
// open cache file. A shared lock keeps the file in the cache until the caller closes it.
//
// The path selects the disk inside the container image. An empty path selects the only file below /disk.
func (c *Cache) Copy(ctx context.Context, id, path string, files Files) (*os.File, error) {
	return c.get(ctx, "container\x00"+id+"\x00"+path, func(j *job, old *record) (*record, error) {
		if old != nil {
			return old, nil
		}
		from := path
		if from == "" {
			from = diskDir
		}
		r, err := files(from)
		switch {
		case errors.Is(err, fs.ErrNotExist) && path == "":
			return nil, errNoDisk
		case errors.Is(err, fs.ErrNotExist):
			return nil, fmt.Errorf("the container image has no file %s: correct annotation nomad-kubelet.io/vm-image-path", path)
		case err != nil:
			return nil, err
		}
		defer r.Close()
		image, err := j.storeDisk(ctx, tar.NewReader(r), path)
		return &record{Image: image}, err
	})
}

var errNoDisk = errors.New("the container image has no file below /disk: " +
	"name its disk in annotation nomad-kubelet.io/vm-image-path. " +
	"To run an ordinary container image with its own kernel, use runtimeClassName: nomad-sandbox")

// storeDisk copies a VM disk from a tar archive into the cache. The archive must contain exactly one file. The argument
// `path` is the disk's path in the container image, or "" if the archive holds the /disk directory.
func (j *job) storeDisk(ctx context.Context, r *tar.Reader, path string) (image string, err error) {
	count, name := 0, path
	var disk *partialFile
	defer func() { disk.discard() }()
	for {
		h, end := r.Next()
		if errors.Is(end, io.EOF) {
			break
		}
		if end != nil {
			return "", end
		}
		if h.Typeflag == tar.TypeDir && path == "" {
			continue
		}
		if h.Typeflag != tar.TypeReg {
			return "", fmt.Errorf("%s in the container image is not a regular file: "+
				"name its disk in annotation nomad-kubelet.io/vm-image-path", filepath.Join("/", h.Name))
		}
		if count++; count > 1 {
			continue
		}
		if path == "" {
			name = filepath.Join("/", h.Name)
		}
		disk, err = j.receive(ctx, r, -1, checksum{}) // not h.Size: a sparse disk may need much less space
	}
	if count == 1 && err == nil {
		image, err = j.finish(ctx, disk)
		disk = nil
	}
	switch {
	case count == 0:
		return "", errNoDisk
	case count > 1:
		return "", fmt.Errorf("the container image has %d files below /disk: "+
			"name one in annotation nomad-kubelet.io/vm-image-path", count)
	case err != nil:
		return "", fmt.Errorf("%s in the container image: %w", name, err)
	}
	return image, nil
}

// Link creates a symbolic link to an image. It replaces an existing link atomically.
func Link(image, path string) error {
	next := path + ".new"
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(image, next); err != nil {
		return err
	}
	return os.Rename(next, path)
}
