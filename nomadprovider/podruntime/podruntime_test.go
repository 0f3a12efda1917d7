package podruntime

import (
	"bytes"
	"cmp"
	"debug/elf"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ocilog"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// asRuntime is the environment variable that makes the test program run as the runtime. That happens hundreds of
// times, so import no package that is slow to initialize, such as those of Kubernetes.
const asRuntime = "TEST_AS_RUNTIME"

func TestMain(m *testing.M) {
	if os.Getenv(asRuntime) != "" {
		fmt.Fprintln(os.Stderr, Run(os.Args[1:]))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// busybox is from the package busybox-static, which make packages installs.
const busybox = "/bin/busybox"

// needRunc is for the tests that start containers.
func needRunc(t *testing.T) {
	t.Helper()
	need.Root(t)
	need.Programs(t, "runc", busybox)
	f, err := elf.Open(busybox)
	need.That(t, err == nil && f.Section(".interp") == nil, "the package busybox-static")
	f.Close()
}

// container is a container that runs a shell script.
type container struct {
	t      *testing.T
	id     string
	bundle string
	env    []string
	mounts []map[string]any
	user   map[string]any
	args   []string
	root   string

	capabilities map[string]any
	propagation  string
	resources    map[string]any
	sysctls      map[string]string
	workingDir   string
	// created is called between the two calls of the runtime.
	created func()
	// started is called while the container runs.
	started func()
	// program is the path of the runtime. The default is the test program.
	program string
}

// static builds a static runtime for tests that run it inside a container. The test program may need shared libraries.
func (c *container) static() {
	c.t.Helper()
	c.program = filepath.Join(c.t.TempDir(), "runtime")
	cmd := exec.Command("go", "build", "-ldflags=-s -w", "-buildvcs=false", "-o", c.program,
		"github.com/nomad-kubelet/nomad-kubelet/cmd/nomad-kubelet-runtime")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		c.t.Fatalf("%v: %s", err, out)
	}
}

// call returns a call of the runtime.
func (c *container) call(args ...string) *exec.Cmd {
	cmd := exec.Command(cmp.Or(c.program, os.Args[0]),
		append([]string{"--root", filepath.Join(c.bundle, "state"), "--log", filepath.Join(c.bundle, "log.json"),
			"--log-format", "json"}, args...)...)
	cmd.Env = append(os.Environ(), asRuntime+"=1")
	return cmd
}

func newContainer(t *testing.T, script string) *container {
	t.Helper()
	needRunc(t)
	c := &container{t: t, id: strings.ToLower(filepath.Base(t.TempDir()) + "-" +
		strings.NewReplacer("/", "-", "_", "-").Replace(t.Name())), bundle: t.TempDir()}
	bin := filepath.Join(c.bundle, "rootfs", "bin")
	if err := os.MkdirAll(bin, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"dev", "proc", "etc"} {
		if err := os.MkdirAll(filepath.Join(c.bundle, "rootfs", dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	data, err := os.ReadFile(busybox)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(bin, "busybox"), data, 0o755); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("chroot", filepath.Join(c.bundle, "rootfs"), "/bin/busybox", "--install", "-s",
		"/bin").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c.args, c.root = []string{"sh", "-c", script}, "rootfs"
	c.user, c.capabilities = map[string]any{"uid": 0, "gid": 0}, map[string]any{}
	c.env = []string{"PATH=/bin"}
	c.mounts = []map[string]any{
		{"destination": "/proc", "type": "proc", "source": "proc"},
		{"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": []string{"nosuid", "mode=755"}},
		{"destination": "/dev/shm", "type": "tmpfs", "source": "shm", "options": []string{"nosuid", "mode=1777"}},
	}
	return c
}

// bind adds a bind mount of a directory of this machine.
func (c *container) bind(source, target string) {
	c.mounts = append(c.mounts, map[string]any{"destination": target, "type": "bind", "source": source,
		"options": []string{"rbind"}})
}

func (c *container) want(w runtimespec.Container) {
	c.env = append(c.env, runtimespec.Variable+"="+w.Encode())
}

func (c *container) pidFile() string { return filepath.Join(c.bundle, "pid") }

// run creates the container with the runtime, starts it, and returns its output, or the error from the runtime's log.
func (c *container) run(netns string) (string, error) {
	c.t.Helper()
	namespaces := []map[string]any{{"type": "mount"}, {"type": "pid"}, {"type": "ipc"}, {"type": "network", "path": netns}}
	if netns == "" {
		namespaces = namespaces[:3]
	}
	spec, err := json.Marshal(map[string]any{
		"ociVersion": "1.0.2", "root": map[string]any{"path": c.root},
		"process": map[string]any{"user": c.user, "args": c.args, "env": c.env, "cwd": cmp.Or(c.workingDir, "/"),
			"capabilities": c.capabilities},
		"mounts": c.mounts, "linux": map[string]any{"namespaces": namespaces, "rootfsPropagation": c.propagation,
			"cgroupsPath": "/nk-runtime-test/" + c.id, "resources": c.resources, "sysctl": c.sysctls},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(c.bundle, "config.json"), spec, 0o600); err != nil {
		c.t.Fatal(err)
	}
	var out bytes.Buffer
	read, write, err := os.Pipe()
	if err != nil {
		c.t.Fatal(err)
	}
	log := filepath.Join(c.bundle, "log.json")
	cmd := c.call("create", "--bundle", c.bundle, "--pid-file", c.pidFile(), c.id)
	cmd.Stdout, cmd.Stderr = write, write
	err = cmd.Run()
	_ = write.Close()
	if err != nil {
		return "", fmt.Errorf("%s", ocilog.LastError(log))
	}
	if c.created != nil {
		c.created()
	}
	if out, err := c.call("start", c.id).CombinedOutput(); err != nil {
		c.t.Errorf("start: %v: %s", err, out)
	}
	if c.started != nil {
		c.started()
	}
	if _, err := out.ReadFrom(read); err != nil { // until the process ends
		c.t.Fatal(err)
	}
	if out, err := c.call("delete", "--force", c.id).CombinedOutput(); err != nil {
		c.t.Errorf("delete: %v: %s", err, out)
	}
	return out.String(), nil
}

func TestOthersStayAsTheyAre(t *testing.T) {
	c := newContainer(t, "env | grep NOMAD; ls /alloc")
	c.env = append(c.env, "NOMAD_ALLOC_ID=x")
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.bind(dir, "/alloc")
	if out, err := c.run(""); err != nil || out != "NOMAD_ALLOC_ID=x\nfile\n" {
		t.Errorf("%q, %v", out, err)
	}
}

func TestNothingOfNomad(t *testing.T) {
	c := newContainer(t, "env | sort; ls -d /alloc /local /secrets /v 2>&1; "+
		"tr '\\0' '\\n' </proc/1/environ | grep dash; id -g")
	c.env = append(c.env, "NOMAD_ALLOC_ID=x", "A=1", runtimespec.PullPassword+"=hidden",
		runtimespec.EncodeName("log-dash")+"=a b", runtimespec.EncodeName("NOMAD_ADDR")+"=mine")
	group := int64(3000)
	c.want(runtimespec.Container{Group: &group})
	for _, at := range []string{"/alloc", "/local", "/secrets", "/v"} {
		c.bind(t.TempDir(), at)
	}
	out, err := c.run("")
	for _, want := range []string{"A=1\n", "NOMAD_ADDR=mine\n", "log-dash=a b\n", "\n/v\n", "\n3000\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is missing in", want)
		}
	}
	for _, not := range []string{"NOMAD_ALLOC_ID", "hidden", "K8S_", "\n/alloc\n", "\n/local\n", "\n/secrets\n"} {
		if strings.Contains(out, not) {
			t.Errorf("unexpected %q in", not)
		}
	}
	if err != nil || t.Failed() {
		t.Errorf("%s, %v", out, err)
	}
}

func TestUserIsChecked(t *testing.T) {
	for uid, rejected := range map[int]bool{0: true, 7: false} {
		c := newContainer(t, "id -u")
		c.user["uid"] = uid
		c.want(runtimespec.Container{NonRoot: "container: c"})
		out, err := c.run("")
		const want = "container has runAsNonRoot and image will run as root (container: c)"
		if rejected != (err != nil) || err != nil && err.Error() != want {
			t.Errorf("%d: %q, %v", uid, out, err)
		}
	}
}

// Symbolic links in a volume cannot make a sub-path point outside of the volume.
func TestSubPaths(t *testing.T) {
	outside := t.TempDir()
	if err := os.WriteFile(filepath.Join(outside, "secret"), []byte("of the client"), 0o600); err != nil {
		t.Fatal(err)
	}
	volume := t.TempDir()
	if err := os.Chmod(volume, 0o775|os.ModeSetgid); err != nil {
		t.Fatal(err)
	}
	for name, to := range map[string]string{"absolute": outside, "up": "../" + filepath.Base(outside),
		"inside": "real/dir"} {
		if err := os.Symlink(to, filepath.Join(volume, name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.MkdirAll(filepath.Join(volume, "real/dir"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(volume, "real/dir/file"), []byte("mine"), 0o644); err != nil {
		t.Fatal(err)
	}
	for sub, want := range map[string]string{"real": "dir\n", "inside": "file\n", "real/dir/file": "/v\n", "new/one": "",
		"absolute": "-", "up": "-"} {
		c := newContainer(t, "ls /v; stat -c %a /v")
		c.bind(volume, "/v")
		c.want(runtimespec.Container{SubPaths: map[string]runtimespec.SubPath{"/v": {Path: sub}}})
		out, err := c.run("")
		if want == "-" {
			if err == nil || !strings.Contains(err.Error(), "outside of the volume") {
				t.Errorf("%s: %q, %v", sub, out, err)
			}
			continue
		}
		if err != nil || !strings.HasPrefix(out, want) || sub == "new/one" && out != "2775\n" {
			t.Errorf("%s: %q, %v, want %q", sub, out, err, want)
		}
	}
	if entries, err := os.ReadDir(outside); err != nil || len(entries) != 1 {
		t.Errorf("outside of the volume: %v, %v", entries, err)
	}
}

// Another container of the pod can swap the sub-path and a link at any time. The mount must never follow the link.
func TestSubPathRace(t *testing.T) {
	volume, outside := t.TempDir(), t.TempDir()
	dir, link := filepath.Join(volume, "dir"), filepath.Join(volume, "link")
	if err := errors.Join(os.Mkdir(dir, 0o755), os.Symlink(outside, link),
		os.WriteFile(dir+"/mine", nil, 0o644), os.WriteFile(outside+"/secret", nil, 0o644)); err != nil {
		t.Fatal(err)
	}
	var swapper sync.WaitGroup
	t.Cleanup(swapper.Wait)
	swapper.Go(func() {
		for t.Context().Err() == nil {
			_ = unix.Renameat2(unix.AT_FDCWD, dir, unix.AT_FDCWD, link, unix.RENAME_EXCHANGE) // the counts show a failure
		}
	})
	mounted, refused := 0, 0
	for mounted < 5 || refused < 5 {
		c := newContainer(t, "ls /v")
		c.bind(volume, "/v")
		c.want(runtimespec.Container{SubPaths: map[string]runtimespec.SubPath{"/v": {Path: "dir"}}})
		switch out, err := c.run(""); {
		case mounted+refused > 200:
			t.Fatalf("got %d mounts and %d refusals, want 5 of each", mounted, refused)
		case err == nil && out == "mine\n":
			mounted++
		case err != nil && strings.Contains(err.Error(), "outside of the volume"):
			refused++
		default:
			t.Fatalf("got %q, %v", out, err)
		}
	}
}

func TestMounts(t *testing.T) {
	c := newContainer(t, "cat /etc/hosts /etc/resolv.conf; ls /local")
	driver, own := t.TempDir(), t.TempDir()
	for file, text := range map[string]string{filepath.Join(driver, "f"): "driver's\n",
		filepath.Join(own, "resolv"): "own\n"} {
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	// Docker adds its own files last.
	c.bind(filepath.Join(own, "resolv"), "/.k8s/0")
	c.bind(own, "/.k8s/1")
	c.bind(driver, "/local")
	c.bind(filepath.Join(driver, "f"), "/etc/hosts")
	c.bind(filepath.Join(driver, "f"), "/etc/resolv.conf")
	c.want(runtimespec.Container{Hosts: "hosts\n", Moved: map[string]string{"/.k8s/0": "/etc/resolv.conf",
		"/.k8s/1": "/local"}})
	if out, err := c.run(""); err != nil || out != "hosts\nown\nresolv\n" {
		t.Errorf("%q, %v", out, err)
	}
}

// The containers of a pod share the IPC namespace and /dev/shm, and get the pod's address.
func TestPod(t *testing.T) {
	needRunc(t)
	sandbox := exec.Command("sh", "-c", "ip link set lo up && ip addr add 10.9.8.7/24 dev lo && "+
		"mount -t tmpfs shm /dev/shm && touch /dev/shm/of-the-pod && echo ready && exec sleep 60")
	sandbox.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC | syscall.CLONE_NEWNS,
		Unshareflags: syscall.CLONE_NEWNS,
	}
	out, err := sandbox.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := sandbox.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sandbox.Process.Kill(); _ = sandbox.Wait() }()
	if _, err := out.Read(make([]byte, 10)); err != nil {
		t.Fatal(err)
	}
	// The sandbox uses the root file system of this machine.
	t.Cleanup(func() { _ = os.RemoveAll(memoryDir) })
	// The next container gets the same memory volume. Its size is limited.
	size := runtimespec.Volume{Name: "m", Kind: runtimespec.VolumeMemory, Bytes: 1 << 20}
	for _, want := range []string{"1777 0\n", "1777 1\n"} {
		c := newContainer(t, `stat -c %a /m | tr '\n' ' '; ls /m | wc -l; head -c 2000000 /dev/zero >/m/file 2>/dev/null
			[ $(stat -c %s /m/file) = 1048576 ] || echo too large`)
		c.want(runtimespec.Container{Volumes: map[string]runtimespec.Volume{"/m": size}})
		if got, err := c.run(fmt.Sprintf("/proc/%d/ns/net", sandbox.Process.Pid)); err != nil || got != want {
			t.Errorf("%q, %v, want %q", got, err, want)
		}
	}
	// A container that shares the pod's processes can reach the directory. Its lock must not hold the runtime forever.
	dir, err := os.Open(memoryDir)
	if err := errors.Join(err, unix.Flock(int(dir.Fd()), unix.LOCK_EX)); err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	if _, err := memoryVolume("/", size); err == nil || !strings.Contains(err.Error(), "has locked") {
		t.Errorf("with a locked directory: %v", err)
	}
	c := newContainer(t, `ls /dev/shm; readlink /proc/self/ns/ipc; echo $IP $0; cat /etc/hosts`)
	c.args = append(c.args, "arg-"+runtimespec.PodAddress)
	c.env = append(c.env, "IP=<"+runtimespec.PodAddress+">")
	c.want(runtimespec.Container{Hosts: runtimespec.PodAddress + "\tpod\n"})
	ipc, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/ipc", sandbox.Process.Pid))
	if err != nil {
		t.Fatal(err)
	}
	got, err := c.run(fmt.Sprintf("/proc/%d/ns/net", sandbox.Process.Pid))
	if want := "of-the-pod\n" + ipc + "\n<10.9.8.7> arg-10.9.8.7\n10.9.8.7\tpod\n"; err != nil || got != want {
		t.Errorf("%q, %v, want %q", got, err, want)
	}
}

// Only containers to which Nomad assigned a GPU use NVIDIA's runtime. The variable in the image is not enough.
func TestGPU(t *testing.T) {
	for _, gpu := range []bool{false, true} {
		c := newContainer(t, "echo $NVIDIA_VISIBLE_DEVICES")
		c.env = append(c.env, runtimespec.VisibleDevices+"=GPU-1", runtimespec.EncodeName(runtimespec.VisibleDevices)+"=void")
		c.want(runtimespec.Container{GPU: gpu})
		c.root = filepath.Join(c.bundle, "rootfs")
		if err := os.MkdirAll(filepath.Join(c.bundle, "containers", c.id), 0o700); err != nil { // Docker's directory
			t.Fatal(err)
		}
		out, err := c.run("")
		if gpu && (err == nil || err.Error() != "nvidia-container-runtime is not installed") || !gpu && out != "void\n" {
			t.Errorf("%v: %q, %v", gpu, out, err)
		}
	}
}

// A mount that a privileged container creates in a volume with bidirectional propagation appears on the client.
func TestPropagation(t *testing.T) {
	needRunc(t)
	volume := t.TempDir()
	if out, err := exec.Command("sh", "-ec", "mount -t tmpfs v $0; mount --make-shared $0; mkdir $0/sub",
		volume).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	t.Cleanup(func() { _ = exec.Command("umount", "-R", volume).Run() })
	c := newContainer(t, "mount -t tmpfs inner /v/sub && touch /v/sub/seen; echo $?")
	c.bind(volume, "/v")
	c.mounts[len(c.mounts)-1]["options"] = []string{"rbind", "rshared"}
	admin := []string{"CAP_SYS_ADMIN"}
	c.propagation = "shared" // Docker sets it for such a volume
	c.capabilities = map[string]any{"bounding": admin, "effective": admin, "permitted": admin}
	c.want(runtimespec.Container{})
	out, err := c.run("")
	if _, seen := os.Stat(filepath.Join(volume, "sub/seen")); err != nil || out != "0\n" || seen != nil {
		t.Errorf("%q, %v; on the client: %v", out, err, seen)
	}
}

// A container whose program does not exist is created, and exits with the reason as its termination message. Outside a
// Nomad task, the creation fails.
func TestMissingProgram(t *testing.T) {
	c := newContainer(t, "")
	c.args = []string{"nothing"}
	c.want(runtimespec.Container{})
	if out, err := c.run(""); err == nil || !strings.Contains(err.Error(),
		`"nothing": executable file not found in $PATH`) {
		t.Errorf("%q, %v", out, err)
	}
	c = newContainer(t, "")
	c.args = []string{"nothing"}
	task := filepath.Join(t.TempDir(), "web")
	if err := os.MkdirAll(filepath.Join(task, "local"), 0o755); err != nil {
		t.Fatal(err)
	}
	c.bind(filepath.Join(task, "local"), "/local")
	c.want(runtimespec.Container{Message: "/dev/termination-log"})
	if _, err := c.run(""); err != nil { // the exit code is not checked, because the test program may need libraries
		t.Error(err)
	}
	text, err := os.ReadFile(filepath.Join(task, runtimespec.MessageFile))
	if want := runtimespec.StartError; err != nil || !strings.HasPrefix(string(text), want) ||
		!strings.Contains(string(text), `"nothing"`) {
		t.Errorf("%q, %v", text, err)
	}
}

// If runc itself exceeds the memory limit, the container ends like any that cannot start. So it backs off.
func TestTinyMemoryLimit(t *testing.T) {
	c, name := newRecorded(t, "true", runtimespec.Rule{})
	c.static()
	c.env = c.env[:1]
	c.want(runtimespec.Container{Message: "/dev/termination-log", Rule: &runtimespec.Rule{}})
	c.resources = map[string]any{"memory": map[string]any{"limit": 64 << 10, "swap": 64 << 10}}
	if _, err := c.run(""); err != nil {
		t.Fatal(err)
	}
	r := record(t, name)
	if r.Crashes != 1 || !strings.HasPrefix(r.Last().Message, runtimespec.StartError+"the memory limit") {
		t.Errorf("%+v", r)
	}
}

// Docker's log is kept when its container is deleted.
func TestLog(t *testing.T) {
	needRunc(t)
	c := newContainer(t, "true")
	allocation, name := t.TempDir(), "default_"+c.id+"_1/c"
	c.bind(filepath.Join(allocation, "alloc"), "/alloc")
	c.root = filepath.Join(c.bundle, "rootfs")
	dir := filepath.Join(c.bundle, "containers", c.id)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, c.id+"-json.log"), []byte("words"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(os.RemoveAll(allocation), podlogs.System.Clean()); err != nil {
			t.Error(err)
		}
	})
	c.want(runtimespec.Container{Log: name})
	if _, err := c.run(""); err != nil {
		t.Fatal(err)
	}
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if log, err := os.ReadFile(filepath.Join("/var/log/pods", name, "0.log")); err != nil || string(log) != "words" {
		t.Errorf("%q, %v", log, err)
	}
	// Nomad may start it again.
	c.env = c.env[:len(c.env)-1]
	c.want(runtimespec.Container{Log: name, Once: true})
	if out, err := c.run(""); err == nil || !strings.Contains(err.Error(), "has run") {
		t.Errorf("a second run: %q, %v", out, err)
	}
}

// Volumes are created once for each pod. Containers wait for volumes with files.
func TestVolumes(t *testing.T) {
	needRunc(t)
	allocation := filepath.Join(t.TempDir(), "0a1b")
	files := podfiles.Dir("0a1b")
	if err := os.MkdirAll(podfiles.Root, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(files) })
	if err := os.MkdirAll(filepath.Join(allocation, "web"), 0o755); err != nil {
		t.Fatal(err)
	}
	group := int64(3000)
	want := runtimespec.Container{Message: "/dev/termination-log", Volumes: map[string]runtimespec.Volume{
		"/disk": {Name: "disk", Group: &group}, "/files": {Name: "files", Kind: runtimespec.VolumeFiles, ReadOnly: true},
	}}
	go func() {
		time.Sleep(100 * time.Millisecond)
		script := filepath.Join(files+".new", "files/run")
		err := errors.Join(os.MkdirAll(filepath.Dir(script), 0o755),
			os.WriteFile(script, []byte("#!/bin/sh\necho runs\n"), 0o755), os.Rename(files+".new", files))
		if err != nil {
			t.Error(err)
		}
	}()
	for i, out := range []string{"2777 3000 0\nruns\n", "2777 3000 1\nruns\n"} {
		c := newContainer(t, `echo $(stat -c '%a %g' /disk) $(ls /disk | wc -l); touch /disk/a; /files/run
			touch /files/b 2>/dev/null && echo written; echo bye >/dev/termination-log`)
		c.bind(filepath.Join(allocation, "alloc"), "/alloc")
		c.bind(filepath.Join(allocation, "web", "local"), "/local")
		c.want(want)
		if got, err := c.run(""); err != nil || got != out {
			t.Errorf("container %d: %q, %v, want %q", i, got, err, out)
		}
		if text, err := os.ReadFile(filepath.Join(allocation, "web", runtimespec.MessageFile)); err != nil ||
			string(text) != "bye\n" {
			t.Errorf("termination message %q, %v", text, err)
		}
	}
	for _, bad := range []runtimespec.Container{
		{Volumes: map[string]runtimespec.Volume{"/v": {Name: "../disk"}}},
		{Volumes: map[string]runtimespec.Volume{"/v": {Name: "disk"}}, Allocation: "../x"},
	} {
		c := newContainer(t, "ls /v")
		c.bind(filepath.Join(allocation, "alloc"), "/alloc")
		c.want(bad)
		if got, err := c.run(""); err == nil {
			t.Errorf("%+v: %q", bad, got)
		}
	}
}

// The directory of a PersistentVolumeClaim gets the pod's group.
func TestGroups(t *testing.T) {
	volume := t.TempDir()
	c := newContainer(t, "stat -c '%a %g' /v")
	c.bind(volume, "/v")
	c.want(runtimespec.Container{Groups: map[string]int64{"/v": 3000}})
	if out, err := c.run(""); err != nil || out != "2775 3000\n" {
		t.Errorf("%q, %v", out, err)
	}
}
