package volumetar

import (
	"errors"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
)

// linkMemory is what the tables of the process may take, in steps of linkStep bytes.
var linkMemory = share.NewSemaphore(96, 64)

const linkStep = 1 << 20

var errLinks = errors.New("too many files have several hard links: see the limits in docs/storage/volume-command.md")

// links has the files of which a walk has seen some names, but not all.
type links struct {
	files     map[inode]*linked
	namespace string
	bytes     int64
	// steps releases the steps of linkMemory.
	steps []func()
}

func newLinks(namespace string) *links {
	return &links{files: map[inode]*linked{}, namespace: namespace}
}

// inode has the time of the last change, because a writer can delete a file and get its number for another.
type inode struct {
	device, number uint64
	changed        unix.Timespec
}

type linked struct {
	name   string
	digest digest
	unseen uint64
}

func (l *linked) cost() int64 { return int64(len(l.name)) + 96 }

func inodeOf(st *unix.Stat_t) inode { return inode{uint64(st.Dev), st.Ino, st.Ctim} }

func (all *links) add(st *unix.Stat_t, name string, d digest) error {
	if st.Nlink < 2 || st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return nil
	}
	l := &linked{name, d, uint64(st.Nlink) - 1}
	if all.bytes += l.cost(); all.bytes > int64(len(all.steps))*linkStep {
		release, ok := linkMemory.TryAcquire(all.namespace, 1)
		if !ok {
			return errLinks
		}
		all.steps = append(all.steps, release)
	}
	all.files[inodeOf(st)] = l
	return nil
}

// take counts a name of a file. It returns nil for the first one.
func (all *links) take(st *unix.Stat_t) *linked {
	l := all.files[inodeOf(st)]
	if l != nil {
		if l.unseen--; l.unseen == 0 {
			delete(all.files, inodeOf(st))
			all.bytes -= l.cost()
		}
	}
	return l
}

func (all *links) release() {
	for _, release := range all.steps {
		release()
	}
}
