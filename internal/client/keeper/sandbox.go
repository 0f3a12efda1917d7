package keeper

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/standin"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ocilog"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmnet"
)

// sandbox is a [kernel] that is gVisor. Its first container is [standin.Hold], and those of the pod join that one as
// they do with containerd.
type sandbox struct {
	keeperapi.Boot
	// mu is held while the keeper prepares a volume.
	mu      sync.Mutex
	first   firstContainer
	callers callers
	// measuring has at most one call of runsc for each container.
	measuring singleflight.Group
}

const (
	// sandboxID is the same for each kernel of a pod, so that the next one reuses the files of held volumes.
	sandboxID = "pod"
	stateDir  = "/state"
	heldDir   = "/held"

	typeAnnotation, sandboxAnnotation = "io.kubernetes.cri.container-type", "io.kubernetes.cri.sandbox-id"
)

// runsc returns a command whose errors are in the given log. Without an overlay, a container writes to Docker's layer,
// where the agent measures its disk usage. gVisor and its gofers stay in the keeper's cgroup. With exclusive access
// to the layer, gVisor would keep a size for each hard link of a file, and overwrite what was appended through another.
func (s *sandbox) runsc(log string, args ...string) *exec.Cmd {
	return exec.Command(s.Runsc, append([]string{
		"--root", stateDir, "--network=sandbox", "--overlay2=none", "--ignore-cgroups", "--log", log, "--log-format=json",
		"--file-access=shared",
	}, args...)...)
}

func (s *sandbox) container(id string) *gvisor.Sandbox {
	return &gvisor.Sandbox{Runsc: s.Runsc, Root: stateDir, ID: id, Bundle: "/tmp"}
}

func (s *sandbox) held() []podkernel.Volume {
	return append(slices.Clone(s.Held), podkernel.SharedMemory)
}

func (s *sandbox) boot() error {
	const bundle, log, pidFile = "/hold", "/hold/log", "/hold/pid"
	defer loseAfter(bootLimit, "booted")()
	s.callers = openCallers(s.Callers)
	paths := []string{s.Runsc, s.Runtime}
	if dir, ok := gvisor.ProgramsOf(s.Runsc); ok {
		paths = append(paths, dir)
	}
	if err := enterRoot(paths...); err != nil {
		return err
	}
	network, err := newNetwork()
	if err != nil {
		return fmt.Errorf("create a network namespace: %w", err)
	}
	var connecting errgroup.Group // runsc needs the devices only for the start
	if !s.Offline {
		connecting.Go(func() error { return vmnet.ConnectSandbox(podNetwork, network) })
	}
	line, holdsLine, lineErr := fdsock.Pair(unix.SOCK_STREAM)
	s.first.line = line
	defer closeAll(holdsLine.File)
	if err := errors.Join(lineErr, s.showMemory(), os.MkdirAll(bundle+"/root", 0o755),
		writeJSON(bundle+"/config.json", s.holdSpec(bundle+"/root", network))); err != nil {
		return err
	}
	create := s.runsc(log, "create", "--bundle", bundle, "--pid-file", pidFile, sandboxID)
	create.Stdin, create.Stdout = holdsLine.File, holdsLine.File
	if err := createWithCPUs(create, cpusFor(s.CPULimit)); err != nil {
		return ocilog.Explain(log, err)
	}
	if err := connecting.Wait(); err != nil {
		return fmt.Errorf("connect the sandbox: %w", err)
	}
	if err := s.runsc(log, "start", sandboxID).Run(); err != nil {
		return ocilog.Explain(log, err)
	}
	text, _ := os.ReadFile(pidFile) // Atoi reports the error
	pid, err := strconv.Atoi(string(text))
	if err == nil {
		process, _ := os.FindProcess(pid) // never fails on Linux. As an orphan of runsc, it is our child
		go func() {
			state, _ := process.Wait() // without a state, it has also ended
			lose("gVisor has ended: " + state.String())
		}()
		go s.first.watch()
	}
	return err
}

// showMemory makes the pod's limit gVisor's size of the memory. Without a cgroup of its own, runsc takes the client's.
func (s *sandbox) showMemory() error {
	var client unix.Sysinfo_t
	if err := unix.Sysinfo(&client); err != nil {
		return err
	}
	const file = "/tmp/meminfo"
	kB := min(s.MemoryMB<<10, int64(client.Totalram)*int64(client.Unit)>>10)
	return errors.Join(os.WriteFile(file, fmt.Appendf(nil, "MemTotal: %d kB\n", kB), 0o644), bind(file, "/proc/meminfo", 0))
}

func (s *sandbox) holdSpec(root, network string) *specs.Spec {
	const program, nobody = "/hold", 65534
	var files unix.Rlimit
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &files) // the resource is valid
	spec := &specs.Spec{
		Version: specs.Version, Hostname: s.Hostname, Root: &specs.Root{Path: root, Readonly: true},
		Process: &specs.Process{
			Args: []string{program, standin.HoldCommand}, Env: []string{"GOMAXPROCS=1"}, Cwd: "/",
			User: specs.User{UID: nobody, GID: nobody}, Capabilities: &specs.LinuxCapabilities{}, NoNewPrivileges: true,
			// Commands get these limits, and not those of their container.
			Rlimits: []specs.POSIXRlimit{{Type: "RLIMIT_NOFILE", Hard: files.Max, Soft: min(files.Max, 1<<20)}},
		},
		Mounts: []specs.Mount{{Destination: program, Type: "bind", Source: s.Runtime, Options: []string{"bind", "ro"}}},
		Linux: &specs.Linux{Namespaces: []specs.LinuxNamespace{
			{Type: specs.NetworkNamespace, Path: network}, {Type: specs.PIDNamespace}, {Type: specs.MountNamespace},
		}},
		Annotations: map[string]string{typeAnnotation: "sandbox"},
	}
	for _, v := range s.held() { // all containers that mount such a source get one tmpfs
		for key, value := range map[string]string{
			"source": filepath.Join(heldDir, v.Name), "type": "tmpfs", "share": "pod", "options": v.Options,
		} {
			spec.Annotations["dev.gvisor.spec.mount."+v.Name+"."+key] = value
		}
	}
	return spec
}

// newNetwork creates a network namespace with a working loopback device. gVisor takes the addresses away from the
// devices of its namespace, so it must not have the pod's.
func newNetwork() (path string, err error) {
	var own errgroup.Group
	own.Go(func() error {
		runtime.LockOSThread() // never unlocked, so that the thread ends with this goroutine
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		fd, err := unix.Open("/proc/thread-self/ns/net", unix.O_RDONLY|unix.O_CLOEXEC, 0)
		path = fmt.Sprint("/proc/1/fd/", fd)
		return cmp.Or(err, gvisor.LoopbackUp())
	})
	err = own.Wait()
	return path, err
}

func writeJSON(path string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return os.WriteFile(path, data, 0o600)
}

func (s *sandbox) create(c *container) error {
	spec := &c.spec
	spec.Root.Path = filepath.Join(c.dir(), keeperapi.RootDir)
	for i := range spec.Mounts {
		if m := &spec.Mounts[i]; isBind(*m) {
			source := c.Sources[m.Source]
			if m.Source = filepath.Join(c.dir(), m.Source); source.Held {
				if err := s.hold(m, source.Name); err != nil {
					return err
				}
			}
		}
	}
	spec.Annotations = map[string]string{typeAnnotation: "container", sandboxAnnotation: sandboxID}
	spec.Linux.Seccomp, spec.Linux.CgroupsPath = nil, ""
	spec.Linux.Namespaces = []specs.LinuxNamespace{{Type: specs.MountNamespace}}
	if !s.SharePID { // to gVisor, the path is only a name
		spec.Linux.Namespaces = append(spec.Linux.Namespaces,
			specs.LinuxNamespace{Type: specs.PIDNamespace, Path: "/" + cmp.Or(c.Target, c.id)})
	}
	// See [sandbox.start].
	spec.Hooks = &specs.Hooks{Poststart: []specs.Hook{{Path: "/bin/sh", Args: []string{"sh", "-c", "echo >/proc/$PPID/fd/3"}}}}
	return writeJSON(filepath.Join(c.dir(), "config.json"), spec)
}

// hold turns a mount into that of a held volume.
func (s *sandbox) hold(m *specs.Mount, name string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	from := m.Source
	m.Source = filepath.Join(heldDir, name)
	m.Options = slices.DeleteFunc(m.Options, func(o string) bool { return o != "ro" })
	if name == podkernel.SharedMemory.Name {
		m.Options = append(m.Options, "noexec")
	}
	if !slices.ContainsFunc(s.Held, func(v podkernel.Volume) bool { return v.Name == name && v.OnDisk }) {
		m.Type = "tmpfs"
		return nil
	}
	m.Type = "bind" // gVisor then keeps the data in a file of the source
	if _, err := os.Stat(m.Source); err == nil {
		return nil
	}
	return bind(from, m.Source, 0)
}

// runsc has deleted the container at its end.
func (*sandbox) remove(*container) (oomKilled bool, err error) { return false, nil }

func (s *sandbox) linger() error { return s.first.ask(standin.Linger) }

func (s *sandbox) usage(id string) (podkernel.Usage, error) {
	out, err, _ := s.measuring.Do(id, func() (any, error) { return s.call("events", "--stats", id) })
	var event struct {
		Data struct {
			CPU    struct{ Usage struct{ Total uint64 } }
			Memory struct{ Usage struct{ Usage uint64 } }
		}
	}
	err = cmp.Or(err, json.Unmarshal(out.([]byte), &event))
	memory := event.Data.Memory.Usage.Usage
	return podkernel.Usage{CPU: event.Data.CPU.Usage.Total, Memory: memory, WorkingSet: memory}, err
}

// dial does not use runsc's port-forward, which loses the data for a slow reader, and can make gVisor panic.
func (s *sandbox) dial(port int) (*os.File, error) {
	conn, err := s.first.open(standin.Dial, port, gvisor.Timeout)
	if err != nil {
		return nil, fmt.Errorf("connect to port %d: %w", port, err)
	}
	return conn, nil
}
