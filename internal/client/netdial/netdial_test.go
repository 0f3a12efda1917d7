package netdial

import (
	"os"
	"runtime"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// A probe can still dial when its container ends. By then, the number of the descriptor can belong to another pod.
func TestCloseDuringDo(t *testing.T) {
	need.Root(t)
	const current = "/proc/thread-self/ns/net"
	runtime.LockOSThread() // the thread ends with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	want, err := os.Readlink(current)
	if err != nil {
		t.Fatal(err)
	}
	check := func() error {
		if got, err := os.Readlink(current); got != want {
			t.Errorf("the function ran in %s (%v), want %s", got, err, want)
		}
		return nil
	}
	for range 200 {
		n, err := Open(current)
		if err != nil {
			t.Fatal(err)
		}
		var late sync.WaitGroup
		late.Go(func() {
			for n.Do(check) == nil {
			}
		})
		if err := n.Do(check); err != nil {
			t.Error(err)
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		other, err := Open("/proc/self/ns/net")
		if err != nil {
			t.Fatal(err)
		}
		late.Wait()
		other.Close()
	}
}
