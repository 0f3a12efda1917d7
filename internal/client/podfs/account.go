package podfs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskusage"
)

const (
	// podBytes is the size of a pod's file system. It has room for two versions of the most files that a pod may have.
	podBytes = 256 << 20
	// inodeBytes is about what the kernel needs for a file, a link or a directory.
	inodeBytes = 1 << 10
	// step is the unit of the share.
	step = 128 << 10
	// leeway is what a pod can add without its namespace's share. So a small pod always starts, and a token is renewed.
	leeway = step
	// spareInodes is how many the runtime can add after an update, give or take inodeTolerance.
	spareInodes, inodeTolerance = 8192, 2048
)

var (
	// ErrFull is the error of [Update.Take].
	ErrFull    = errors.New("no room for the pod's files in memory")
	errRemoved = errors.New("the pod's allocation was removed")
)

// account is what one pod uses and holds.
type account struct {
	store *Store
	link  string

	mu        sync.Mutex
	namespace string
	removed   bool
	// bytes and inodes are measured, plus the estimates of a running update.
	bytes, inodes int64
	// inodeLimit is that of the pod's file system, or 0 if it has none.
	inodeLimit int64
	// steps has a function to release each step of the share that the pod holds.
	steps []func()
	// excess is what the pod has had beyond them since the agent started.
	excess int64
}

func (a *account) used() int64 { return a.bytes + a.inodes*inodeBytes }
func (a *account) held() int64 { return int64(len(a.steps))*step + a.excess }

func (a *account) measure() {
	point := a.link + mountSuffix
	var st unix.Statfs_t
	if isMount(point) && unix.Statfs(point, &st) == nil {
		a.bytes, a.inodes = int64(st.Blocks-st.Bfree)*int64(st.Bsize), int64(st.Files-st.Ffree)
		a.inodeLimit = int64(st.Files)
		return
	}
	if _, err := os.Stat(point); err != nil {
		point = a.link
	}
	u, _ := diskusage.Of(context.Background(), point) // it has a time limit, and counts what it can
	a.bytes, a.inodes, a.inodeLimit = u.Bytes, u.Inodes, 0
}

// cover takes steps until the pod holds n bytes. It keeps them if it fails.
func (a *account) cover(n int64) bool {
	for a.held() < n {
		release, ok := a.store.steps.TryAcquire(a.namespace, 1)
		if !ok {
			return false
		}
		a.steps = append(a.steps, release)
	}
	return true
}

// keep releases what is not needed for n bytes.
func (a *account) keep(n int64) {
	a.excess = max(0, min(a.excess, n-int64(len(a.steps))*step))
	for len(a.steps) > 0 && a.held()-step >= n {
		a.steps[len(a.steps)-1]()
		a.steps = a.steps[:len(a.steps)-1]
	}
}

// settle replaces the estimates of an update by a measurement.
func (a *account) settle() {
	if a.measure(); a.used() <= leeway {
		a.keep(0)
	} else {
		a.cover(a.used()) // if possible, so that the next update has its leeway again
		a.keep(a.used())
	}
	if a.inodeLimit > a.inodes+spareInodes {
		_ = a.fitInodes() // the limit only stays higher
	}
}

func (a *account) fitInodes() error {
	want := a.inodes + spareInodes
	if a.inodeLimit == 0 || max(want-a.inodeLimit, a.inodeLimit-want) <= inodeTolerance {
		return nil
	}
	if err := mount(a.link+mountSuffix, unix.MS_REMOUNT, want); err != nil {
		return err
	}
	a.inodeLimit = want
	return nil
}

// SetNamespace names the pod's namespace, unless it is empty.
func (u *Update) SetNamespace(namespace string) {
	u.account.mu.Lock()
	defer u.account.mu.Unlock()
	if namespace != "" {
		u.account.namespace = namespace
	}
}

// Take makes room for a file with at most that many bytes and inodes. Call it before the file is written.
func (u *Update) Take(bytes, inodes int) error {
	a := u.account
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.removed {
		return errRemoved
	}
	page := os.Getpagesize()
	bytes = (bytes + page - 1) / page * page
	need := int64(bytes + inodes*inodeBytes)
	if u.admit(a.used()+need) != nil {
		a.measure() // the estimates are too high
		if err := u.admit(a.used() + need); err != nil {
			return fmt.Errorf("%w: %w", ErrFull, err)
		}
	}
	a.bytes, a.inodes = a.bytes+int64(bytes), a.inodes+int64(inodes)
	return a.fitInodes()
}

// admit returns why the pod cannot have n bytes, or nil.
func (u *Update) admit(n int64) error {
	a := u.account
	switch {
	case n <= u.free:
		return nil
	case n > podBytes:
		return fmt.Errorf("they exceed %d MiB with the old versions that it keeps open: close those, or replace the pod",
			podBytes>>20)
	case a.inodeLimit == 0 && almostFull(a.store.root):
		return fmt.Errorf("the client's file system at %s is three quarters full: mount fewer keys, or enlarge it",
			a.store.root)
	case !a.cover(n):
		return fmt.Errorf("a namespace may have %d MiB on this client, and all together %d MiB: delete finished pods, "+
			"mount fewer keys, or give the agent more memory (docs/reference/client-limits.md)",
			a.store.total*3/4>>20, a.store.total>>20)
	}
	return nil
}

func almostFull(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && (st.Bavail < st.Blocks/4 || st.Ffree < st.Files/4)
}

func isMount(point string) bool {
	var own, parent unix.Stat_t
	return unix.Stat(point, &own) == nil && unix.Stat(filepath.Dir(point), &parent) == nil && own.Dev != parent.Dev
}
