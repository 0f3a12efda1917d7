// Package imagevolume keeps the unpacked images of image volumes. All pods of a client share one copy of an image.
//
// A pod uses a copy through a symbolic link among its inputs. These links are in memory, so no copy is used after a
// reboot, and none needs to survive a power cut.
package imagevolume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
)

// Store is safe for concurrent use.
type Store struct {
	// Dir has a directory for each image.
	Dir string
	// Links is a pattern that matches all links to them.
	Links string
	// Save returns an image in the format of docker save.
	Save func(ctx context.Context, id string) (io.ReadCloser, error)

	mu sync.Mutex
	// busy has the directories that are being filled or deleted. The channel is closed afterwards.
	busy map[string]chan struct{}
}

// Link makes a link lead to the files of the image with Docker's ID. A link that works does not change.
func (s *Store) Link(ctx context.Context, id, link string) error {
	dir := filepath.Join(s.Dir, filepath.Base(strings.ReplaceAll(id, ":", "-")))
	release, done := s.take(dir)
	for ; release == nil; release, done = s.take(dir) {
		select {
		case <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer release()
	if exists(link) {
		return nil
	}
	// Only a link proves that a copy is complete.
	if !s.used()[dir] || !exists(dir) {
		if err := s.unpack(ctx, id, dir); err != nil {
			return errors.Join(fmt.Errorf("unpack the image: %w", err), safedir.RemoveAll(dir))
		}
	}
	if !exists(link) {
		_ = os.Remove(link) // somebody has deleted its copy
	}
	if err := os.Symlink(dir, link); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// take reserves a directory. If it is busy, release is nil.
func (s *Store) take(dir string) (release func(), done <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if other, busy := s.busy[dir]; busy {
		return nil, other
	}
	if s.busy == nil {
		s.busy = map[string]chan struct{}{}
	}
	s.busy[dir] = make(chan struct{})
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		close(s.busy[dir])
		delete(s.busy, dir)
	}, nil
}

func (s *Store) used() map[string]bool {
	used := map[string]bool{}
	links, _ := filepath.Glob(s.Links) // the pattern is valid
	for _, link := range links {
		target, _ := os.Readlink(link) // the pod can be gone
		used[target] = true
	}
	return used
}

// Collect deletes the copies that no pod uses.
func (s *Store) Collect() error {
	entries, err := os.ReadDir(s.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		dir := filepath.Join(s.Dir, e.Name())
		if release, _ := s.take(dir); release != nil {
			if !s.used()[dir] {
				err = errors.Join(err, safedir.RemoveAll(dir))
			}
			release()
		}
	}
	return err
}
