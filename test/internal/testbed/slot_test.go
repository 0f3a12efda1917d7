package testbed

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// The tests have their own network, cgroups and locks, so that they and the clusters of other tests do not meet.
func TestMain(m *testing.M) {
	need.MachineForMain()
	if lockDir = os.Getenv("TESTBED_LOCKS"); lockDir != "" {
		os.Exit(m.Run())
	}
	const script = `dir=$(mktemp -d); trap 'rm -r "$dir"' EXIT; ip link set lo up; mount -t tmpfs none /sys/fs/cgroup
		TESTBED_LOCKS=$dir "$@"`
	cmd := exec.Command("unshare", append([]string{"--net", "--mount", "sh", "-ec", script, "sh"}, os.Args...)...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func sh(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// lease returns a slot whose evidence goes to a temporary directory.
func lease(t *testing.T) *Slot {
	need.Machine(t)
	root := Root
	t.Cleanup(func() { Root = root })
	Root = t.TempDir()
	s, err := Lease(t.Name())
	Must(t, err)
	return s
}

func TestSlotsShareNothing(t *testing.T) {
	a, b := Reserve(t), Reserve(t)
	if a.PortBase == b.PortBase || a.Port(0) == b.Port(0) || a.Home == b.Home {
		t.Errorf("got %+v and %+v", a, b)
	}
	for _, subnet := range a.Subnets {
		for _, other := range b.Subnets {
			if subnet.Overlaps(other) {
				t.Errorf("%s overlaps %s", subnet, other)
			}
		}
	}
}

func TestSlotWithUsedPortIsLeftOut(t *testing.T) {
	s := lease(t)
	l, err := net.Listen("tcp", s.Address(3))
	Must(t, err)
	defer l.Close()
	Must(t, s.Release(false))
	if next := Reserve(t); next.PortBase == s.PortBase {
		t.Errorf("got the slot with the port %s", l.Addr())
	}
}

func TestLeftoversFail(t *testing.T) {
	need.Programs(t, "ip", "nft")
	s := lease(t)
	process := exec.CommandContext(t.Context(), "sleep", "1d")
	process.Dir = s.Dir()
	Must(t, process.Start())
	t.Cleanup(func() { _ = process.Wait() }) // killed
	table := fmt.Sprint("leftover", os.Getpid())
	t.Cleanup(func() { sh(t, "nft delete table ip "+table+"; ip link delete "+s.Bridge) })
	sh(t, fmt.Sprintf(`mkdir %s/m; mount -t tmpfs none %[1]s/m; ip link add %s type bridge
		nft 'add table ip %s; add chain ip %[3]s c; add rule ip %[3]s c ip daddr %s accept'`,
		s.Dir(), s.Bridge, table, s.Node))
	want := []string{
		s.Dir() + "/m ", s.Bridge + ":", "daddr " + s.Node.String(), fmt.Sprint("process ", process.Process.Pid),
	}
	err := s.Release(false)
	for _, text := range want {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got error %v, want it to name %q", err, text)
		}
	}
}

// abandon frees the lock of a slot, as the kernel does for a test that was killed.
func abandon(t *testing.T, s *Slot) {
	held.Delete(s)
	Must(t, s.lock.Close())
}

func TestInterruptedTestWithOwnNetworkIsCleared(t *testing.T) {
	var home string
	t.Run("killed", func(t *testing.T) {
		runtime.LockOSThread() // so the thread ends with the subtest
		Must(t, unix.Unshare(unix.CLONE_NEWNET))
		s := lease(t)
		home = s.Home
		abandon(t, s)
	})
	Reserve(t)
	if _, err := os.Stat(home); err == nil {
		t.Error(home, "is left")
	}
}

func TestLeaseWaitsForRemoval(t *testing.T) {
	s := lease(t)
	slow := exec.Command("sleep", "2") // the removal waits for it
	slow.Dir = s.Dir()
	Must(t, slow.Start())
	defer slow.Wait()
	abandon(t, s)
	left := make(chan bool)
	for range 2 {
		go func() {
			next, err := Lease(t.Name())
			_, missing := os.Stat(s.Home)
			if err == nil {
				err = next.Release(false)
			}
			if err != nil {
				t.Error(err)
			}
			left <- missing == nil
		}()
	}
	if a, b := <-left, <-left; a || b {
		t.Error("got a slot during the removal of the old cluster")
	}
}

// The next test keeps the logs of a test that was killed, and removes the rest.
func TestInterruptedTestIsCleared(t *testing.T) {
	s := lease(t)
	sh(t, "cd "+s.Dir()+"; mkdir logs; echo why >logs/nomad.log")
	abandon(t, s)
	Reserve(t)
	if _, err := os.Stat(s.Home); err == nil {
		t.Error(s.Home, "is left")
	}
	for _, name := range []string{"nomad.log", "kernel.log"} {
		if found, _ := filepath.Glob(Root + "/.dev/test-logs/" + t.Name() + "-*/" + name); len(found) != 1 {
			t.Errorf("got %q, want one %s", found, name)
		}
	}
}
