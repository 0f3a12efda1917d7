package podruntime

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func TestSharedVolumeIsAMountOfThePod(t *testing.T) {
	need.Root(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	root := mountdirs.Beside(dir + "/alloc")
	mounted := root.Target("a", "mounted")
	if err := errors.Join(os.MkdirAll(root.Target("a", "bare"), 0o700), os.Mkdir(mounted, 0o700),
		unix.Mount("tmpfs", mounted, "tmpfs", 0, ""), os.WriteFile(mounted+"/f", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	use := func(pod, id string) error {
		return sharedVolume(mountdirs.States(dir), dir+"/alloc/"+pod, dir+"/alloc/"+pod, id, dir+"/"+pod+id)
	}
	if use("a", "bare") == nil || use("b", "mounted") == nil {
		t.Error("got a bare directory, or the mount of another pod")
	}
	err := errors.Join(use("a", "mounted"), unix.Unmount(mounted, unix.MNT_DETACH), unix.Access(dir+"/amounted/f", 0))
	if err != nil {
		t.Errorf("the container's copy must outlast an unmount: %v", err)
	}
}
