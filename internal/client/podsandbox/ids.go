package podsandbox

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
)

// The ranges of pods end where the IDs of VMs begin. useradd gives out none of them.
const firstID, ranges = 0x60000000, 4096

// idRanges is a directory with a link for each range that a pod has. Its name is the first ID, and its target is the
// directory of the allocation. All Nomad clients of a machine share it, and it outlasts a reboot.
type idRanges string

const systemRanges idRanges = podns.Ranges

// owners returns the directories of the allocations, by the first ID of their range.
func (r idRanges) owners() (map[int]string, error) {
	entries, err := os.ReadDir(string(r))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	all := map[int]string{}
	for _, e := range entries {
		if id, err := strconv.Atoi(e.Name()); err == nil {
			all[id], _ = os.Readlink(r.link(id)) // a range that has just been released has no owner
		}
	}
	return all, err
}

func (r idRanges) link(id int) string { return filepath.Join(string(r), strconv.Itoa(id)) }

// locked calls f with the owners, which do not change meanwhile. It first frees the ranges of removed allocations.
func (r idRanges) locked(f func(owners map[int]string) error) error {
	dir, err := os.Open(string(r))
	if err != nil {
		return err
	}
	defer dir.Close() // also releases the lock
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return err
	}
	owners, err := r.owners()
	for id, allocation := range owners {
		if _, missing := os.Stat(allocation); errors.Is(missing, fs.ErrNotExist) {
			delete(owners, id)
			err = errors.Join(err, os.Remove(r.link(id)))
		}
	}
	if err != nil {
		return err
	}
	return f(owners)
}

// claim returns the first ID of the range of the allocation in a directory. The first call chooses one.
func (r idRanges) claim(allocation string) (first int, err error) {
	if err := os.MkdirAll(string(r), 0o700); err != nil {
		return 0, err
	}
	err = r.locked(func(owners map[int]string) error {
		for id, owner := range owners {
			if owner == allocation {
				first = id
				return nil
			}
		}
		// The kernel keeps some things of a user after its processes, so the latest range is not the best one.
		for _, i := range rand.Perm(ranges) {
			if first = firstID + i*podns.IDs; owners[first] == "" {
				return errors.Join(os.Symlink(allocation, r.link(first)), fsync.Path(string(r)))
			}
		}
		return fmt.Errorf("all %d ranges of user IDs on this machine are taken", ranges)
	})
	return first, err
}

// release frees the range of the allocation in a directory, if it has one.
func (r idRanges) release(allocation string) error {
	if owners, err := r.owners(); len(owners) == 0 {
		return err
	}
	return r.locked(func(owners map[int]string) (err error) {
		for id, owner := range owners {
			if owner == allocation {
				err = errors.Join(err, os.Remove(r.link(id)))
			}
		}
		return err
	})
}
