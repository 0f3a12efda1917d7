package ipam

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// Quarantine is how long the store avoids reusing a released address. Peers, DNS caches and EndpointSlices may still
// associate the address with the previous pod. The store reuses it earlier only if no other address is free.
const Quarantine = time.Minute

const (
	usedDir     = "used"
	releasedDir = "released"
	lockFile    = "lock"
	fenceFile   = "fenced"
	nextFile    = "next"
	tempPrefix  = ".new-"
)

// Owner is the container that has an address. It is the content of the address's file.
type Owner struct {
	// Container is the CNI container ID. On Nomad, it equals the allocation ID.
	Container string `json:"container"`
	Interface string `json:"interface"`
	// Network is the name of the CNI network. It is only for people who read the file.
	Network string `json:"network,omitempty"`
	// Netns is the path of the pod's network namespace. While the path exists, the pod counts as
	// live.
	Netns string `json:"netns,omitempty"`
}

func (o Owner) same(p Owner) bool { return o.Container == p.Container && o.Interface == p.Interface }

// Entry is one assigned address.
type Entry struct {
	Address netip.Addr
	Owner   Owner
	Since   time.Time
}

// Store is the address store on disk. Its methods take a file lock, which the kernel releases if
// the process is killed.
type Store struct {
	dir string
	now func() time.Time
}

// Open opens the store, and creates its directories if they do not exist.
func Open(dir string) (*Store, error) {
	for _, d := range []string{usedDir, releasedDir} {
		if err := os.MkdirAll(filepath.Join(dir, d), 0o755); err != nil {
			return nil, fmt.Errorf("open address store: %w", err)
		}
	}
	return &Store{dir, time.Now}, nil
}

// Dir returns the directory of the store.
func (s *Store) Dir() string { return s.dir }

// UsedDir returns the directory that has a file for each assigned address.
func (s *Store) UsedDir() string { return s.path(usedDir) }

func (s *Store) path(parts ...string) string {
	return filepath.Join(append([]string{s.dir}, parts...)...)
}

// locked runs f while it holds the lock of the store. The lock excludes all other processes on this
// machine.
func (s *Store) locked(f func() error) error {
	l, err := os.OpenFile(s.path(lockFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return fmt.Errorf("lock address store: %w", err)
	}
	defer l.Close() // unlocks
	if err := unix.Flock(int(l.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock address store: %w", err)
	}
	return f()
}

// ErrFenced means that the node must not assign addresses (see Store.Fence).
var ErrFenced = errors.New("address allocation stopped")

// Add returns the owner's address, and the block that contains this address. If the owner has no address, Add assigns
// one from the blocks.
func (s *Store) Add(o Owner, blocks []netip.Prefix) (addr netip.Addr, block netip.Prefix, err error) {
	err = s.locked(func() error {
		if reason, err := os.ReadFile(s.path(fenceFile)); err == nil {
			return fmt.Errorf("%w: %s", ErrFenced, reason)
		}
		entries, err := s.entries()
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.Owner.same(o) {
				if block = blockOf(blocks, e.Address); !block.IsValid() {
					return fmt.Errorf("address %s of container %s is in none of this node's blocks %v",
						e.Address, o.Container, blocks)
				}
				addr = e.Address
				if e.Owner.Netns != o.Netns { // the namespace changes when the machine restarts
					return s.assign(addr, o)
				}
				return nil
			}
		}
		if addr, err = s.nextFree(entries, blocks); err != nil {
			return err
		}
		block = blockOf(blocks, addr)
		return s.assign(addr, o)
	})
	return addr, block, err
}

// blockOf returns the block that contains the address, or an invalid prefix.
func blockOf(blocks []netip.Prefix, a netip.Addr) netip.Prefix {
	for _, b := range blocks {
		if b.Contains(a) {
			return b
		}
	}
	return netip.Prefix{}
}

// nextFree returns a free address. It searches round-robin from the last assigned address, so that released addresses
// stay unused as long as possible. If all free addresses are in [Quarantine], it returns the one that was released
// first.
func (s *Store) nextFree(entries []Entry, blocks []netip.Prefix) (netip.Addr, error) {
	used := map[netip.Addr]bool{}
	for _, e := range entries {
		used[e.Address] = true
	}
	released, err := s.released()
	if err != nil {
		return netip.Addr{}, err
	}
	all := addresses(blocks)
	if len(all) == 0 {
		return netip.Addr{}, errors.New("this node has no address blocks")
	}
	start := 0
	if last, err := os.ReadFile(s.path(nextFile)); err == nil {
		if a, err := netip.ParseAddr(string(last)); err == nil {
			start = slices.Index(all, a) + 1
		}
	}
	var oldest netip.Addr
	for i := range all {
		a := all[(start+i)%len(all)]
		if used[a] {
			continue
		}
		at, quarantined := released[a]
		if !quarantined || s.now().Sub(at) >= Quarantine {
			return a, nil
		}
		if !oldest.IsValid() || at.Before(released[oldest]) {
			oldest = a
		}
	}
	if oldest.IsValid() {
		return oldest, nil
	}
	return netip.Addr{}, fmt.Errorf("all %d addresses of this node's blocks %v are in use", len(all), blocks)
}

// addresses lists the pod addresses of the blocks. It omits each block's network address, gateway and broadcast
// address.
func addresses(blocks []netip.Prefix) []netip.Addr {
	var all []netip.Addr
	for _, b := range blocks {
		for a := fabric.Gateway(b).Next(); b.Contains(a.Next()); a = a.Next() {
			all = append(all, a)
		}
	}
	return all
}

// Capacity returns the number of pods that the blocks have addresses for.
func Capacity(blocks []netip.Prefix) int { return len(addresses(blocks)) }

// assign writes the file of the address. It writes to a temporary file and renames it: if the
// process is killed before the rename, the address is still free, and nobody has received it.
func (s *Store) assign(a netip.Addr, o Owner) error {
	data, err := json.Marshal(o)
	if err != nil {
		return err
	}
	tmp := s.path(tempPrefix + a.String())
	if err := os.WriteFile(tmp, data, 0o644); err != nil {
		return fmt.Errorf("assign %s: %w", a, err)
	}
	if err := os.Rename(tmp, s.path(usedDir, a.String())); err != nil {
		return fmt.Errorf("assign %s: %w", a, err)
	}
	_ = os.Remove(s.path(releasedDir, a.String()))
	// Ignore the error: this file affects only the order in which addresses are assigned.
	_ = os.WriteFile(s.path(nextFile), []byte(a.String()), 0o644)
	return nil
}

// Release releases the addresses of the owner. It returns no error if the owner has none.
func (s *Store) Release(o Owner) error {
	return s.locked(func() error {
		entries, err := s.entries()
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.Owner.same(o) {
				if err := s.release(e.Address); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

func (s *Store) release(a netip.Addr) error {
	to := s.path(releasedDir, a.String())
	if err := os.Rename(s.path(usedDir, a.String()), to); err != nil {
		return fmt.Errorf("release %s: %w", a, err)
	}
	now := s.now()
	return os.Chtimes(to, now, now)
}

// Find returns the address of the owner, and whether it has one.
func (s *Store) Find(o Owner) (netip.Addr, bool, error) {
	entries, err := s.Entries()
	if err != nil {
		return netip.Addr{}, false, err
	}
	for _, e := range entries {
		if e.Owner.same(o) {
			return e.Address, true, nil
		}
	}
	return netip.Addr{}, false, nil
}

// Entries lists the assigned addresses.
func (s *Store) Entries() (entries []Entry, err error) {
	err = s.locked(func() error {
		entries, err = s.entries()
		return err
	})
	return entries, err
}

// Hold calls f with the assigned addresses. None is assigned or released until f returns.
func (s *Store) Hold(f func([]Entry) error) error {
	return s.locked(func() error {
		entries, err := s.entries()
		if err != nil {
			return err
		}
		return f(entries)
	})
}

func (s *Store) entries() ([]Entry, error) {
	files, err := os.ReadDir(s.path(usedDir))
	if err != nil {
		return nil, fmt.Errorf("list address store: %w", err)
	}
	var entries []Entry
	for _, f := range files {
		a, err := netip.ParseAddr(f.Name())
		if err != nil {
			continue
		}
		data, err := os.ReadFile(s.path(usedDir, f.Name()))
		if err != nil {
			return nil, fmt.Errorf("read address store: %w", err)
		}
		e := Entry{Address: a}
		if info, err := f.Info(); err == nil {
			e.Since = info.ModTime()
		}
		// Ignore invalid JSON, because a power failure can leave the file empty. The IP address then has no owner, but
		// stays reserved until the [Collector] releases it.
		_ = json.Unmarshal(data, &e.Owner)
		entries = append(entries, e)
	}
	return entries, nil
}

func (s *Store) released() (map[netip.Addr]time.Time, error) {
	files, err := os.ReadDir(s.path(releasedDir))
	if err != nil {
		return nil, fmt.Errorf("list address store: %w", err)
	}
	at := map[netip.Addr]time.Time{}
	for _, f := range files {
		a, err := netip.ParseAddr(f.Name())
		if err != nil {
			continue
		}
		if info, err := f.Info(); err == nil {
			at[a] = info.ModTime()
		}
	}
	return at, nil
}

// Fence stops the assignment of addresses: Add then fails with ErrFenced and the reason. The reason appears in the
// events of the pods. An empty reason resumes the assignment.
func (s *Store) Fence(reason string) error {
	if reason == "" {
		if err := os.Remove(s.path(fenceFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	return os.WriteFile(s.path(fenceFile), []byte(reason), 0o644)
}
