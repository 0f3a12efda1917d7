package podruntime

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// inGVisor is the [isolation] of a container that has gVisor for itself. Only the sandboxes of earlier releases do, and
// Nomad jobs that are no pods. runsc replaces runc in all calls, even for a sleeper.
//
// gVisor's network stack takes the addresses away from the devices in its network namespace. So it must not join the
// pod's namespace. Each container gets a new one, which package vmnet connects to the pod's, like the guest of a VM.
type inGVisor struct {
	inRunc
	runsc string // its path
	// connected waits until the container's network is ready. It is nil if there is nothing to wait for.
	connected func() error
}

// runscFlags precede the arguments of each call. Without an overlay, a container writes to Docker's layer, where the
// agent measures its disk usage.
var runscFlags = []string{"--network=sandbox", "--overlay2=none"}

// agentProgram is in the directory of this program.
const agentProgram = "nomad-kubelet-agent"

func (c *inGVisor) underlying() (path string, args []string, err error) {
	if _, err := os.Stat(c.runsc); err != nil {
		return "", nil, fmt.Errorf("%s is missing: %s", c.runsc, gvisor.Install)
	}
	return c.runsc, slices.Concat(runscFlags, c.args), nil
}

// runsc copies the specification into its state directory. If that is on a disk, the container gets [memoryState].
func (c *inGVisor) keepStateInMemory() error {
	if inMemory(c.root) {
		return nil
	}
	err := errors.Join(os.MkdirAll(memoryState, 0o700), os.Symlink(memoryState, filepath.Join(c.bundle, stateLink)))
	c.findState()
	return err
}

// gVisor has its own /proc and /sys, and another network namespace.
func (*inGVisor) prepare(draft, *pod) error { return nil }

// isolate makes a container join no namespace, except the network namespace at the given path. If the path is empty,
// the container has no network.
func isolate(spec object, network string) error {
	linux := object{}
	var namespaces []namespace
	if err := errors.Join(spec.get("linux", &linux), linux.get("namespaces", &namespaces)); err != nil {
		return err
	}
	own := []namespace{{Type: "network", Path: network}}
	for _, n := range namespaces {
		if n.Type != "network" {
			own = append(own, namespace{Type: n.Type})
		}
	}
	return errors.Join(linux.set("namespaces", own), spec.set("linux", linux))
}

// enclose gives a container in gVisor its own network namespace. It connects the namespace in the background, because
// runsc needs the devices only for the start.
func (c *inGVisor) enclose(d draft, pod *pod) error {
	spec := d.spec
	if _, _, err := c.underlying(); err != nil {
		return err
	}
	if pod.proc == "" {
		return errors.New("a sandbox cannot use the network of the Nomad client")
	}
	mounts, err := withTmpOnDisk(c.rootOf(spec), d.placed)
	if err := errors.Join(err, spec.set("mounts", mounts)); err != nil {
		return fmt.Errorf("prepare the sandbox's /tmp: %w", err)
	}
	if err := c.confineFiles(spec); err != nil {
		return err
	}
	network, err := newNetwork()
	if err != nil {
		return fmt.Errorf("create the sandbox's network namespace: %w", err)
	}
	if err := isolate(spec, network); err != nil || d.want.Offline {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	// This program cannot link package vmnet, which imports net.
	cmd := exec.Command(filepath.Join(filepath.Dir(self), agentProgram), gvisor.NetworkCommand,
		filepath.Join(pod.proc, "ns/net"), network)
	var output bytes.Buffer
	cmd.Stderr = &output
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("connect the sandbox: %w", err)
	}
	c.connected = func() error {
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("connect the sandbox: %w: %s", err, bytes.TrimSpace(output.Bytes()))
		}
		return nil
	}
	return nil
}

// withTmpOnDisk mounts the /tmp of the container's writable layer over itself. Without a mount, gVisor replaces an
// empty or missing /tmp by memory (runsc/boot/vfs.go, mountTmp). Like that memory, the mount is always writable.
func withTmpOnDisk(root rootFS, mounts []mount) ([]mount, error) {
	const name = "tmp"
	if slices.ContainsFunc(mounts, func(m mount) bool { return filepath.Clean(m.Destination) == "/"+name }) {
		return mounts, nil
	}
	if empty, err := emptyDirectory(root.Path, name); !empty {
		return mounts, err
	}
	// No process has the layer yet, so the directory cannot become a link before runsc mounts it.
	return append([]mount{bind(filepath.Join(root.Path, name), "/"+name, false)}, mounts...), nil
}

// emptyDirectory reports whether an image has nothing at a name, except an empty directory. It then makes sure that the
// directory exists, with the mode of /tmp.
func emptyDirectory(image, name string) (bool, error) {
	root, err := safedir.Open(image)
	if err != nil {
		return false, err
	}
	defer root.Close()
	if err := root.Mkdir(name, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return false, err
	}
	if info, err := root.Lstat(name); err != nil || !info.IsDir() {
		return false, err
	}
	sub, err := root.Sub(name)
	if err != nil {
		return false, err
	}
	defer sub.Close()
	dir, err := sub.File()
	if err != nil {
		return false, err
	}
	defer dir.Close()
	if _, err := dir.Readdirnames(1); !errors.Is(err, io.EOF) {
		return false, err
	}
	err = dir.Chmod(fs.ModeSticky | 0o777)
	return err == nil, err
}

// newNetwork creates a network namespace with a working loopback device. The path is valid until this process ends.
func newNetwork() (path string, err error) {
	const own = "/proc/thread-self/ns/net"
	err = within(own, "net", unix.CLONE_NEWNET, func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		fd, err := unix.Open(own, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		path = fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd)
		return gvisor.LoopbackUp()
	})
	return path, err
}

// created follows `runsc create`. It waits for the connection that [inGVisor.enclose] has begun, and tells the agent
// where the sandbox is. After an error, it deletes the sandbox, so that a sleeper can get its ID.
func (c *inGVisor) created(name string) (err error) {
	if c.connected != nil {
		err = c.connected()
	}
	if err == nil && name != "" {
		s := gvisor.Sandbox{Runsc: c.runsc, Root: c.root, ID: c.id, Bundle: filepath.Dir(c.log)}
		err = s.Store(podruns.Allocation(name))
	}
	if err == nil {
		return nil
	}
	args := slices.Concat(runscFlags, c.args[:slices.Index(c.args, c.command)], []string{"delete", "--force", c.id})
	return errors.Join(err, exec.Command(c.runsc, args...).Run())
}

// prepareExec makes `runsc exec` write down the ID that the new process has inside the sandbox. The agent needs it for
// [gvisor.Sandbox.Signal]. prepareExec also deletes these files for commands that have ended.
func (c *inGVisor) prepareExec() {
	const suffix = ".pid" // containerd names the PID file after the command, and deletes it at the end
	name, ok := strings.CutSuffix(c.pidFile, suffix)
	if !ok {
		return
	}
	c.args = slices.Insert(c.args, slices.Index(c.args, c.command)+1, "--internal-pid-file", name+gvisor.CommandSuffix)
	files, _ := filepath.Glob(filepath.Join(filepath.Dir(name), "*"+gvisor.CommandSuffix)) // the pattern is valid
	for _, file := range files {
		_, err := os.Stat(strings.TrimSuffix(file, gvisor.CommandSuffix) + suffix)
		// runsc writes the PID file last, so a young file can belong to a command that is starting.
		info, _ := os.Stat(file)
		if errors.Is(err, fs.ErrNotExist) && info != nil && time.Since(info.ModTime()) > time.Minute {
			_ = os.Remove(file) // another call may have been faster
		}
	}
}

func (c *inGVisor) ended(m metadata) (oomKilled bool, err error) {
	if m.Name != "" {
		err = gvisor.Forget(podruns.Allocation(m.Name), c.id)
	}
	return c.oomKilled(m.OOMCounter), err
}

// gVisor has several processes, and threads for each CPU.
func (*inGVisor) helperNeeds() (memory, processes int64) { return 128 << 20, 1024 }

// The client cannot see the processes in gVisor, so the sleeper writes to a file in the bundle.
func (c *inGVisor) sleeperMounts() ([]mount, error) {
	file := filepath.Join(c.bundle, sleeperName)
	err := errors.Join(os.WriteFile(file, nil, 0o666), os.Chmod(file, 0o666))
	return []mount{bind(file, runtimespec.StagingDir+sleeperName, false)}, err
}

func (c *inGVisor) sleeperSign(string) string { return filepath.Join(filepath.Dir(c.log), sleeperName) }
