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

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskreserve"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
)

// Store is safe for concurrent use.
type Store struct {
	// Dir has a directory for each image.
	Dir string
	// Links is a pattern that matches all links to them.
	Links string
	// Save returns an image in the format of docker save.
	Save func(ctx context.Context, id string) (io.ReadCloser, error)
	// Reserve is what the unpacking leaves free.
	Reserve diskreserve.Reserve

	// sizes has the diskusage.Usage of copies, by directory.
	sizes sync.Map
	// collecting keeps a collection from skipping a copy that an earlier one has just found in use.
	collecting sync.Mutex

	mu sync.Mutex
	// busy has the directories that are being filled or deleted. The channel is closed afterwards.
	busy map[string]chan struct{}
}

// children bounds the memory that the unpacking takes.
var children = share.NewSemaphore(4, namespaceChildren)

const namespaceChildren = 2

// Link makes a link lead to the files of the image with Docker's ID. A link that works does not change. If the client
// has no copy, Link waits while the [tenant] unpacks too many others.
func (s *Store) Link(ctx context.Context, id, link string) error {
	dir := filepath.Join(s.Dir, filepath.Base(strings.ReplaceAll(id, ":", "-")))
	for {
		// Other namespaces need the directory and the slots, too. So nobody waits for one while holding the other.
		done, err := s.tryLink(ctx, id, dir, link, false)
		if errors.Is(err, errNoCopy) {
			var leave func()
			if leave, err = children.Acquire(ctx, tenant.Of(ctx), 1); err == nil {
				done, err = s.tryLink(ctx, id, dir, link, true)
				leave()
			}
		}
		if done == nil {
			return err
		}
		select {
		case <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

var errNoCopy = errors.New("the image is not unpacked")

// tryLink returns the channel of [Store.take] if the directory is busy.
func (s *Store) tryLink(ctx context.Context, id, dir, link string, mayUnpack bool) (<-chan struct{}, error) {
	release, done := s.take(dir)
	if release == nil {
		return done, nil
	}
	defer release()
	switch {
	case exists(link):
		return nil, nil
	case s.users()[dir] != nil && exists(dir): // only a link proves that a copy is complete
	case !mayUnpack:
		return nil, errNoCopy
	default:
		if err := s.unpack(ctx, id, dir); err != nil {
			return nil, errors.Join(fmt.Errorf("unpack the image: %w", err), safedir.RemoveAll(dir))
		}
	}
	return nil, makeLink(dir, link)
}

func makeLink(dir, link string) error {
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

// users returns the directories of the links to each copy. A pod has one such directory.
func (s *Store) users() map[string]map[string]bool {
	users := map[string]map[string]bool{}
	links, _ := filepath.Glob(s.Links) // the pattern is valid
	for _, link := range links {
		target, _ := os.Readlink(link) // the pod can be gone
		if users[target] == nil {
			users[target] = map[string]bool{}
		}
		users[target][filepath.Dir(link)] = true
	}
	return users
}

// Collect deletes the copies that no pod uses.
func (s *Store) Collect() error {
	s.collecting.Lock()
	defer s.collecting.Unlock()
	entries, err := os.ReadDir(s.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		dir := filepath.Join(s.Dir, e.Name())
		if release, _ := s.take(dir); release != nil {
			if s.users()[dir] == nil {
				s.sizes.Delete(dir)
				err = errors.Join(err, safedir.RemoveAll(dir))
			}
			release()
		}
	}
	return err
}
