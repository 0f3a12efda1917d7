// Package dirwatch reports changes in directories. All watches of a process share one inotify instance, because root
// has few of them, and containerd needs one for each container with cgroup v2.
//
// fsnotify knows a watch by its path. Here, a directory can have two paths, or be replaced while it is watched.
//
// The whole agent has at most four inotify instances, with any number of followed logs and VMs.
package dirwatch

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Watch is one reader's interest in some directories. A slow reader holds up no other.
type Watch struct {
	changed chan struct{}
	entries atomic.Bool
	from    *instance // nil after Close
	ids     []int32
}

type instance struct {
	fd      int
	events  *os.File
	watches map[int32]map[*Watch]bool
}

var (
	mu sync.Mutex
	// shared is nil while nothing is watched.
	shared *instance
)

const mask = unix.IN_MODIFY | unix.IN_ATTRIB | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE |
	unix.IN_DELETE_SELF | unix.IN_MOVE_SELF

// New watches at least one directory.
func New(dirs ...string) (*Watch, error) {
	mu.Lock()
	defer mu.Unlock()
	if shared == nil {
		fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
		if err != nil {
			return nil, fmt.Errorf("start inotify: %w: raise fs.inotify.max_user_instances", err)
		}
		shared = &instance{fd, os.NewFile(uintptr(fd), "inotify"), map[int32]map[*Watch]bool{}}
		go shared.read()
	}
	w := &Watch{changed: make(chan struct{}, 1), from: shared}
	for _, dir := range dirs {
		n, err := unix.InotifyAddWatch(shared.fd, dir, mask)
		if errors.Is(err, unix.ENOSPC) {
			err = errors.New("too many watches: raise fs.inotify.max_user_watches")
		}
		if err != nil {
			w.remove()
			return nil, fmt.Errorf("watch %s: %w", dir, err)
		}
		id := int32(n)
		if shared.watches[id] == nil {
			shared.watches[id] = map[*Watch]bool{}
		}
		shared.watches[id][w], w.ids = true, append(w.ids, id)
	}
	return w, nil
}

// Changed has a value if something may have changed since the last one was taken. [Watch.Close] closes it.
func (w *Watch) Changed() <-chan struct{} { return w.changed }

// EntriesChanged reports whether more than the content of files may have changed since the last call.
func (w *Watch) EntriesChanged() bool { return w.entries.Swap(false) }

// Close ends the watch.
func (w *Watch) Close() {
	mu.Lock()
	defer mu.Unlock()
	if w.from != nil {
		w.remove()
	}
}

func (w *Watch) remove() {
	in := w.from
	for _, id := range w.ids {
		if delete(in.watches[id], w); len(in.watches[id]) == 0 {
			delete(in.watches, id)
			_, _ = unix.InotifyRmWatch(in.fd, uint32(id)) // fails if the directory is gone
		}
	}
	if len(in.watches) == 0 {
		_ = in.events.Close() // it only ends the events
		shared = nil
	}
	w.from = nil
	close(w.changed)
}

// writePause follows events that are only writes. The kernel merges those that come meanwhile, so that a container that
// writes many lines does not wake this process for each.
const writePause = 2 * time.Millisecond

func (in *instance) read() {
	buffer := make([]byte, 16<<10)
	for {
		n, err := in.events.Read(buffer)
		if err != nil {
			return // it is closed
		}
		var all uint32
		mu.Lock()
		for rest := buffer[:n]; len(rest) > 0; {
			var e unix.InotifyEvent
			size, _ := binary.Decode(rest, binary.NativeEndian, &e) // the kernel returns whole events
			rest, all = rest[size+int(e.Len):], all|e.Mask
			if in.notify(e.Wd, e.Mask); e.Mask&unix.IN_Q_OVERFLOW != 0 {
				for id := range in.watches {
					in.notify(id, e.Mask)
				}
			}
		}
		mu.Unlock()
		if all == unix.IN_MODIFY {
			time.Sleep(writePause)
		}
	}
}

func (in *instance) notify(id int32, event uint32) {
	for w := range in.watches[id] {
		if event != unix.IN_MODIFY {
			w.entries.Store(true)
		}
		select {
		case w.changed <- struct{}{}:
		default:
		}
	}
}
