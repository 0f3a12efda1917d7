package podruntime

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// startPause starts a pod's pause container with the device eth0, and returns the path of its network namespace.
// prepare runs before the device exists.
func startPause(t *testing.T, prepare string) string {
	t.Helper()
	pause := exec.Command("sh", "-ec", prepare+`
		ip link set lo up; ip link add eth0 type veth peer name peer; ip address add 192.0.2.7/24 dev eth0
		ip link set peer addrgenmode none; ip link set peer up; ip link set eth0 up
		mount -t tmpfs -o noexec shm /dev/shm; echo; exec sleep 600`)
	pause.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC, Unshareflags: syscall.CLONE_NEWNS,
	}
	pause.Stderr = os.Stderr
	ready, err := pause.StdoutPipe()
	if err := errors.Join(err, pause.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pause.Process.Kill(); _ = pause.Wait() })
	if _, err := ready.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("/proc/%d/ns/net", pause.Process.Pid)
}

// runWith runs a container of a pod with runc, or with runsc and without a network.
func (c *container) runWith(runtime string, want runtimespec.Container) (string, error) {
	c.t.Helper()
	if want.Offline = runtime == "runsc"; want.Offline {
		runsc, _ := filepath.Abs("../../bin/runsc") // need reports the error
		need.File(c.t, runsc)
		c.program = filepath.Join(c.t.TempDir(), "runtime")
		script := fmt.Sprintf("#!/bin/sh\nexec %s %s%s \"$@\"\n", os.Args[0], gvisor.Flag, runsc)
		if err := os.WriteFile(c.program, []byte(script), 0o755); err != nil {
			c.t.Fatal(err)
		}
	}
	c.want(want)
	return c.run(startPause(c.t, ""))
}

func (c *container) bindWith(source, target string, options ...string) {
	c.bind(source, target)
	c.mounts[len(c.mounts)-1]["options"] = append([]string{"rbind"}, options...)
}

// shell runs a script on this machine, in a directory.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// newMount returns a shared mount without restrictions. It has another one in its directory "below".
func newMount(t *testing.T) string {
	t.Helper()
	needRunc(t)
	dir := t.TempDir()
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	shell(t, dir, `mount -t tmpfs v "$PWD"; mount --make-shared "$PWD"; cd "$PWD"; mkdir below; mount -t tmpfs v below`)
	return dir
}

// inAllocation puts the container into a new allocation, and returns its directory and that of its files.
func (c *container) inAllocation() (allocation, files string) {
	allocation = filepath.Join(c.t.TempDir(), "alloc", fmt.Sprintf("%x", c.id))
	files = podfiles.Dir(filepath.Base(allocation))
	c.t.Cleanup(func() { _ = os.RemoveAll(files) })
	if err := errors.Join(os.MkdirAll(allocation, 0o700), os.MkdirAll(files, 0o700)); err != nil {
		c.t.Fatal(err)
	}
	c.bind(filepath.Join(allocation, "alloc"), "/alloc")
	return allocation, files
}

func linkImageVolume(t *testing.T, files, name, dir string) {
	t.Helper()
	link := inputs.In(files).ImageVolume(name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(dir, link)); err != nil {
		t.Fatal(err)
	}
}

// The nodes are harmless: 1:5 gives zeros, and no driver has 60:0.
func TestSandboxOpensNoDevice(t *testing.T) {
	const nodes = "mknod -m 666 zero c 1 5; mknod -m 666 none c 60 0"
	paths := []string{"/one", "/tmp/later", "/later", "/docker/later"}
	for _, dir := range []string{
		"", "/docker", "/docker/below", "/ro", "/ro/below", "/part", "/disk", "/claim", "/image",
	} {
		paths = append(paths, dir+"/zero", dir+"/none")
	}
	c := newContainer(t, `until [ -e /docker/go ]; do sleep 0.05; done
		for f in `+strings.Join(paths, " ")+` /docker/mounted/zero; do head -c 1 $f 2>&1; done
		head -c 1 /dev/zero | od -An -tx1; cp /bin/busybox /dev/shm/true; /dev/shm/true 2>/dev/null; echo $?`)
	root, volume := filepath.Join(c.bundle, "rootfs"), newMount(t)
	allocation, files := c.inAllocation()
	for _, dir := range []string{
		root, volume, volume + "/below", podfiles.EmptyDirs(allocation) + "/disk",
		podfiles.Persistent(filepath.Dir(allocation), "claim"),
	} {
		shell(t, "/", "mkdir -p "+dir+"; cd "+dir+"; "+nodes)
	}
	linkImageVolume(t, files, "image", volume)
	c.bindWith(volume, "/docker", "rslave") // as the VOLUME of an image
	c.bindWith(volume, "/ro", "ro")
	c.bind(volume, "/part")
	c.bind(volume, "/one")
	c.started = func() {
		shell(t, volume, "mknod -m 666 later c 1 5; cp -a later "+root+"; cp -a later "+root+"/tmp; "+
			"mkdir mounted; mount -t tmpfs v mounted; cp -a zero mounted")
		shell(t, volume, "touch go")
	}
	out, err := c.runWith("runsc", runtimespec.Container{
		SubPaths: map[string]runtimespec.SubPath{"/part": {Path: "below"}, "/one": {Path: "zero"}},
		Volumes: map[string]runtimespec.Volume{
			"/disk": {Name: "disk"}, "/claim": {Name: "claim", Kind: runtimespec.VolumePersistent},
			"/image": {Name: "image", Kind: runtimespec.VolumeImage},
		},
	})
	want := "head: " + strings.Join(paths, ": Permission denied\nhead: ") + ": Permission denied\n" +
		"head: /docker/mounted/zero: No such file or directory\n 00\n126\n"
	if err != nil || out != want {
		t.Errorf("got %q and error %v, want %q", out, err, want)
	}
}

// runsc would never finish with these images.
func TestImageCannotStallSandbox(t *testing.T) {
	for image, want := range map[string]string{
		"mkdir conf; mkfifo conf/file":                                    "is a FIFO",
		"mkdir real; mkfifo real/file; ln -s /../real conf":               "is a FIFO",
		"ln -s /v/below conf":                                             "is a FIFO",
		"ln -s a/a conf; ln -s b/b/b/b/b/b/b a; ln -s c/c/c b; ln -s . c": "too many levels",
	} {
		root, volume := t.TempDir(), t.TempDir()
		shell(t, root, image)
		shell(t, volume, "mkdir below; mkfifo below/file")
		err := checkPaths(root, []mount{bind(volume, "/v", false), bind("/dev/null", "/conf/file", true)}, "/")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", image, err, want)
		}
	}
	c := newContainer(t, "true")
	shell(t, c.bundle, "mkfifo rootfs/file")
	c.bind(filepath.Join(c.bundle, "rootfs/bin/busybox"), "/file")
	// With a writer, the test ends even without the check.
	writer, err := os.OpenFile(filepath.Join(c.bundle, "rootfs/file"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	if _, err := c.runWith("runsc", runtimespec.Container{}); err == nil || !strings.Contains(err.Error(), "is a FIFO") {
		t.Errorf("got error %v, want a refusal", err)
	}
}

// Links work in a sandbox, although the client's kernel follows none for runsc.
func TestSandboxFollowsLinksItself(t *testing.T) {
	c, volume := newContainer(t, `cd /v; ln -s below/dir link; echo a >link/f; ln link/f link/g; chmod 600 link/g
		touch -h link; cat /v/link/g; ls /v/below/dir/mounted`), newMount(t)
	shell(t, volume, "mkdir below/dir; ln -s below/dir old; touch file")
	c.bind(volume, "/v")
	c.bind(volume, "/v/old/mounted")
	if out, err := c.runWith("runsc", runtimespec.Container{}); err != nil || out != "a\nbelow\nfile\nlink\nold\n" {
		t.Errorf("got %q and error %v", out, err)
	}
	if err := confine(volume, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(volume + "/old/f"); !errors.Is(err, unix.ELOOP) {
		t.Errorf("the kernel follows a link: got error %v", err)
	}
}

// Before Linux 5.12, a mount keeps its other flags, and none with a mount below counts as nodev.
func TestRestrictOnOldKernel(t *testing.T) {
	volume := newMount(t)
	if err := restrictTop(volume, unix.MS_NODEV); err == nil || !strings.Contains(err.Error(), "Linux 5.12") {
		t.Errorf("with a mount below: got error %v", err)
	}
	shell(t, volume, "mount -o remount,bind,noexec below")
	const want = unix.ST_RDONLY | unix.ST_NODEV | unix.ST_NOEXEC
	var st unix.Statfs_t
	err := errors.Join(restrictTop(volume+"/below", unix.MS_NODEV|unix.MS_RDONLY), unix.Statfs(volume+"/below", &st))
	if err != nil || st.Flags&want != want {
		t.Errorf("got the flags %#x and error %v", st.Flags, err)
	}
}
