package hostcheck

import (
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func TestTap(t *testing.T) {
	need.Root(t)
	need.File(t, "/dev/net/tun")
	if problems := Tap(); problems != nil {
		t.Errorf("got %+v", problems)
	}
	runtime.LockOSThread() // the thread ends with the test
	err := unix.Unshare(unix.CLONE_NEWNS)
	if err == nil {
		err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	}
	if err == nil {
		err = unix.Mount("tmpfs", "/dev/net", "tmpfs", 0, "")
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := tryTap(); err == nil || !strings.Contains(err.Error(), "/dev/net/tun") {
		t.Errorf("without the device: got error %v", err)
	}
}
