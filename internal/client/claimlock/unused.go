package claimlock

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
)

// CheckUnused returns an [ErrBusy] if a container or a VM has a directory. The agent's copies do not count.
func (d Dir) CheckUnused(ctx context.Context, dir string) error {
	info, err := os.Stat(dir)
	if err == nil {
		_, err = os.Stat(string(d))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	guard, err := filelock.Exclusive(ctx, filepath.Join(string(d), "guard"))
	if err != nil {
		return err
	}
	defer guard.Close()
	return d.each(func(l lock) error {
		for _, c := range l.Claims {
			if !l.Copy && l.Inodes[c.Dir] == info.Sys().(*syscall.Stat_t).Ino && sameDir(dir, c.Dir) {
				return busyError("a container or VM uses the volume. To erase the data" + l.fix())
			}
		}
		return nil
	})
}
