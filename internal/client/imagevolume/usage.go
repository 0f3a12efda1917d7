package imagevolume

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskusage"
)

// Usage returns the part of a pod in each copy that it uses. links has the pod's links. The pods of a copy have equal
// parts, so that their sum is what evictions can free.
func (s *Store) Usage(ctx context.Context, links string) (parts []diskusage.Usage, err error) {
	users, counted := s.users(), map[string]bool{}
	own, _ := filepath.Glob(links) // the pattern is valid
	for _, link := range own {
		dir, _ := os.Readlink(link) // the pod can be gone
		pods := int64(len(users[dir]))
		if dir == "" || pods == 0 || counted[dir] {
			continue
		}
		counted[dir] = true
		u, failed := s.size(ctx, dir)
		u.Bytes, u.Inodes = u.Bytes/pods, u.Inodes/pods
		parts, err = append(parts, u), errors.Join(err, failed)
	}
	return parts, err
}

// size measures a copy once, because it never changes.
func (s *Store) size(ctx context.Context, dir string) (diskusage.Usage, error) {
	if u, ok := s.sizes.Load(dir); ok {
		return u.(diskusage.Usage), nil
	}
	u, err := diskusage.Of(ctx, dir)
	if err == nil {
		s.sizes.Store(dir, u)
	}
	return u, err
}
