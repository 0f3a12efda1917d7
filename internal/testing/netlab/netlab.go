package netlab

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// NS is a network namespace. It has a dedicated OS thread that runs functions inside the namespace.
type NS struct {
	Name string

	t    testing.TB
	file *os.File
	work chan func()
}

// RequireRoot ends the test unless it runs as root and the programs are installed.
func RequireRoot(t testing.TB, programs ...string) {
	t.Helper()
	need.Root(t)
	need.Programs(t, programs...)
}

// New creates a namespace whose loopback device is up. It exists until the test ends.
func New(t testing.TB, name string) *NS { return start(t, name, unix.CLONE_NEWNET) }

// Current returns the namespace of this process.
func Current(t testing.TB, name string) *NS { return start(t, name, 0) }

// start creates an NS and starts its OS thread. Set flags to CLONE_NEWNET for a new namespace, or to 0 for the current
// one.
func start(t testing.TB, name string, flags int) *NS {
	t.Helper()
	need.Root(t)
	n := &NS{Name: name, t: t, work: make(chan func())}
	ready := make(chan error)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		// Never unlock the thread, so that it exits with this goroutine. The kernel then kills the
		// child processes that were started with Pdeathsig.
		runtime.LockOSThread()
		ready <- n.enter(flags)
		for f := range n.work {
			f()
		}
	}()
	if err := <-ready; err != nil {
		t.Fatalf("create network namespace %s: %v", name, err)
	}
	t.Cleanup(func() {
		close(n.work)
		<-ended
		_ = n.file.Close()
	})
	return n
}

func (n *NS) enter(flags int) error {
	if err := unix.Unshare(flags); err != nil {
		return err
	}
	var err error
	if n.file, err = os.Open(fmt.Sprintf("/proc/self/task/%d/ns/net", unix.Gettid())); err != nil {
		return err
	}
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	return netlink.LinkSetUp(lo)
}

// Path returns a path of the namespace that other processes, such as a CNI plugin, can
// open.
func (n *NS) Path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), n.file.Fd()) }

// FD returns the file descriptor of the namespace.
func (n *NS) FD() int { return int(n.file.Fd()) }

// Do runs f inside the network namespace, on a dedicated OS thread. If f opens sockets or starts processes, they stay
// in the namespace.
func (n *NS) Do(f func() error) error {
	done := make(chan error, 1)
	n.work <- func() { done <- f() }
	return <-done
}

// Must is like Do, but an error ends the test.
func (n *NS) Must(f func() error) {
	n.t.Helper()
	if err := n.Do(f); err != nil {
		n.t.Fatalf("in %s: %v", n.Name, err)
	}
}

// Try runs a command in the namespace and returns its output.
func (n *NS) Try(args ...string) (string, error) {
	var out []byte
	err := n.Do(func() (err error) {
		out, err = exec.Command(args[0], args[1:]...).CombinedOutput()
		return err
	})
	return string(out), err
}

// Run is like Try, but an error ends the test. It splits the line at spaces.
func (n *NS) Run(line string) string {
	n.t.Helper()
	out, err := n.Try(strings.Fields(line)...)
	if err != nil {
		n.t.Fatalf("in %s: %s: %v\n%s", n.Name, line, err, out)
	}
	return out
}

// Start starts a process. The kernel kills it when the test ends, even after a crash.
func (n *NS) Start(cmd *exec.Cmd) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return n.Do(cmd.Start)
}

// Dial opens a connection from within the namespace.
func (n *NS) Dial(ctx context.Context, network, address string) (c net.Conn, err error) {
	err = n.Do(func() (err error) {
		c, err = (&net.Dialer{}).DialContext(ctx, network, address)
		return err
	})
	return c, err
}

// Join connects two namespaces with a veth pair, and enables both ends.
func Join(a *NS, aName string, b *NS, bName string) {
	a.t.Helper()
	a.Must(func() error {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = aName
		veth := &netlink.Veth{LinkAttrs: attrs, PeerName: bName, PeerNamespace: netlink.NsFd(b.FD())}
		if err := netlink.LinkAdd(veth); err != nil {
			return err
		}
		return up(aName)
	})
	b.Must(func() error { return up(bName) })
}

func up(name string) error {
	l, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	return netlink.LinkSetUp(l)
}
