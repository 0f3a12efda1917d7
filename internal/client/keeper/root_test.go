package keeper

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// The client has /usr/local as a mount, a link out of /usr, and a program outside of it.
func TestExpose(t *testing.T) {
	need.Root(t)
	client, root := t.TempDir(), t.TempDir()
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	runtime.LockOSThread() // the mounts end with the thread
	check(unix.Unshare(unix.CLONE_NEWNS), unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	mount := func(dir string) {
		check(os.MkdirAll(dir, 0o755), unix.Mount("tmpfs", dir, "tmpfs", 0, ""))
		t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	}
	mount(root)
	mount(client + "/usr/local")
	mount(client + "/usr/volume")
	for _, name := range []string{"/usr/local/bin/a", "/usr/volume/secret", "/opt/x/b", "/opt/x/secret", "/var/c/c"} {
		check(os.MkdirAll(filepath.Dir(client+name), 0o755), os.WriteFile(client+name, nil, 0o644))
	}
	check(os.Symlink(client+"/opt/x/b", client+"/usr/local/bin/b"), os.Symlink("../var/c", client+"/usr/c"))
	for _, name := range []string{"/usr", "/usr/local/bin/a", "/usr/local/bin/b", "/usr/c/c"} {
		check(expose(root, client+name))
	}
	dir, err := os.Open(root)
	check(err)
	defer dir.Close()
	for name, want := range map[string]error{
		"/usr/local/bin/a": unix.EROFS, "/usr/local/bin/b": unix.EROFS, "/usr/c/c": unix.EROFS,
		"/usr/volume/secret": unix.ENOENT, "/opt/x/secret": unix.ENOENT,
	} {
		how := unix.OpenHow{Flags: unix.O_WRONLY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT}
		if _, err := unix.Openat2(int(dir.Fd()), client+name, &how); !errors.Is(err, want) {
			t.Errorf("write %s: got %v, want %v", name, err, want)
		}
	}
}
