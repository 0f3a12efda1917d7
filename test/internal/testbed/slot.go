package testbed

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/loopdisk"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// lockDir has a file for each slot. Its tenant holds a lock on it.
var lockDir = LockDir

// LockDir must stay visible to a test that has its own /run, because the names of cgroups follow from the slot.
const LockDir = "/run/nomad-kubelet-tests"

const (
	// round is the distance between two port bases with the same subnets.
	round = devcluster.Slots * devcluster.PortCount
	// firstBase has the subnets of a user's default cluster, so its slot is never leased.
	firstBase = devcluster.DefaultPortBase + 5*round
)

// A Slot is the place of one cluster on this machine.
type Slot struct {
	devcluster.Layout
	tenant
	PortBase int
	lock     *os.File
}

// tenant is the content of a lock file.
type tenant struct {
	// Name is that of the test.
	Name string
	// Home is a directory for the test's own files. A cluster that `nomad-kubelet dev` starts there is in the slot.
	Home string
	// Netns identifies the network namespace of the machine. It is empty if the test has its own, which ends with the
	// cluster's processes.
	Netns string
}

// Dir returns the state directory of the cluster.
func (t tenant) Dir() string { return filepath.Join(t.Home, ".dev") }

// Port returns one of [devcluster.PortCount] ports for the test's own servers.
func (s *Slot) Port(i int) int {
	if i < 0 || i >= devcluster.PortCount {
		panic(fmt.Sprint("a slot has no port ", i))
	}
	return s.PortBase + 2*round + i
}

// Address returns a [Slot.Port] on the loopback device.
func (s *Slot) Address(i int) string { return fmt.Sprint("127.0.0.1:", s.Port(i)) }

// Reserve leases a slot until the end of a test.
func Reserve(tb testing.TB) *Slot {
	tb.Helper()
	need.Machine(tb)
	s, err := Lease(tb.Name())
	Must(tb, err)
	tb.Cleanup(func() {
		if err := s.Release(tb.Failed()); err != nil {
			tb.Error(err)
		}
	})
	return s
}

// Lease returns the first free slot. It first removes the clusters of tests that were interrupted.
func Lease(name string) (*Slot, error) {
	netns, err := machineNetns()
	if err := errors.Join(err, os.MkdirAll(lockDir, 0o755)); err != nil {
		return nil, err
	}
	// The removal of a cluster would also hit a new one with the same cache. So others wait for it.
	all, err := os.Open(lockDir)
	if err != nil {
		return nil, err
	}
	defer all.Close()
	if err := filelock.Flock(all, unix.LOCK_EX); err != nil {
		return nil, err
	}
	var free *Slot
	for i := 1; i < devcluster.Slots; i++ {
		s, err := lock(firstBase + i*devcluster.PortCount)
		switch {
		case errors.Is(err, unix.EWOULDBLOCK):
			continue
		case err != nil:
			return nil, err
		case s.Home != "" && (s.Netns == "" || s.Netns == netns):
			fmt.Fprintf(os.Stderr, "removing the cluster that %s has left in %s\n", s.Name, s.Dir())
			if err := s.clear(true); err != nil {
				fmt.Fprintln(os.Stderr, err)
			}
		}
		if free == nil && s.unused() {
			free = s
		} else {
			s.lock.Close()
		}
	}
	if free == nil {
		return nil, errors.New("no slot for a cluster is free: see " + lockDir)
	}
	home, err := os.MkdirTemp("", "nk") // short, because sockets are below it
	if err == nil {
		err = errors.Join(free.record(tenant{name, home, netns}), os.Mkdir(free.Dir(), 0o755))
	}
	if err != nil {
		return nil, errors.Join(err, free.lock.Close())
	}
	hold(free)
	return free, nil
}

// machineNetns returns the value for [tenant.Netns]. To get its own namespace, a test starts its program again.
func machineNetns() (string, error) {
	own, err := os.Readlink("/proc/thread-self/ns/net")
	if machine, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", os.Getppid())); err == nil && machine != own {
		return "", nil
	}
	return own, err
}

// lock returns a slot with its last tenant, if that has not released it.
func lock(portBase int) (*Slot, error) {
	f, err := os.OpenFile(filepath.Join(lockDir, strconv.Itoa(portBase)), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	if err := filelock.Flock(f, unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	s := &Slot{Layout: devcluster.LayoutOf(portBase), PortBase: portBase, lock: f}
	_ = json.NewDecoder(f).Decode(&s.tenant) // the file of a new slot is empty
	if _, err := os.Stat(s.Home); err != nil {
		s.tenant = tenant{}
	}
	return s, nil
}

func (s *Slot) record(t tenant) error {
	s.tenant = t
	data, err := json.Marshal(t)
	return errors.Join(err, os.WriteFile(s.lock.Name(), data, 0o644))
}

// unused reports whether nothing on the machine has the ports, names or addresses of the slot.
func (s *Slot) unused() bool {
	if s.Home != "" {
		return false
	}
	for i := range devcluster.PortCount {
		for _, port := range []int{s.PortBase + i, s.Port(i)} {
			l, err := net.Listen("tcp", fmt.Sprint(":", port))
			if err != nil {
				return false
			}
			l.Close()
		}
	}
	return len(s.marks().find()) == 0
}

// Release stops the cluster, deletes its files, and frees the slot. If failed is true, it first keeps the logs.
func (s *Slot) Release(failed bool) error {
	held.Delete(s)
	return errors.Join(s.clear(failed), s.lock.Close())
}

func (s *Slot) clear(failed bool) error {
	if failed {
		s.keepEvidence(s.Name)
	}
	marks := s.marks()
	c, err := devcluster.Open(s.Dir())
	if err == nil {
		marks.texts = append(marks.texts, c.Allocations()...)
		err = c.Down(context.Background())
	} else if errors.Is(err, os.ErrNotExist) {
		err = nil // it has never started, or the test has stopped it
	}
	if err = errors.Join(err, marks.check()); err != nil {
		if !failed {
			s.keepEvidence(s.Name)
		}
		err = fmt.Errorf("stop the cluster of %s: %w", s.Name, err)
	}
	home := s.Home
	return errors.Join(err, devcluster.RemoveAll(home), loopdisk.Disk(home).Remove(), s.record(tenant{}))
}
