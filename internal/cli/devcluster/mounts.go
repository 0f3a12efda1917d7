package devcluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// RemoveAll is [os.RemoveAll] for a directory in which volumes may be mounted. It unmounts them first. If one stays, it
// deletes nothing, because that would delete the data on the storage server.
func RemoveAll(path string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(path))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	path = filepath.Join(parent, filepath.Base(path))
	if _, err := unmount(func(point string) bool { return within(point, path) }); err != nil {
		return err
	}
	return os.RemoveAll(path)
}

func within(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }

// unmount detaches the selected mounts, and returns their number. It does not wait for their servers.
func unmount(selected func(point string) bool) (n int, err error) {
	// Repeat, because one mount can hide another, or take it along.
	for {
		points, err := mountPoints(selected)
		if err != nil || len(points) == 0 {
			return n, err
		}
		var errs []error
		for _, point := range slices.Backward(points) {
			if err := unix.Unmount(point, unix.MNT_DETACH); err != nil {
				errs = append(errs, fmt.Errorf("unmount %s: %w", point, err))
			}
		}
		if len(errs) == len(points) {
			return n, errors.Join(errs...)
		}
		n += len(points) - len(errs)
	}
}

func mountPoints(selected func(point string) bool) (points []string, err error) {
	mounts, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) { return !selected(m.Mountpoint), false })
	for _, m := range mounts {
		points = append(points, m.Mountpoint)
	}
	return points, err
}
