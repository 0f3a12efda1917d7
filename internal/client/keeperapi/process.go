package keeperapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// Command is the subcommand of the agent's program that is the keeper. It reads a [Boot] from its standard input.
const Command = "keep"

// The descriptors that a keeper inherits: its socket, the pod's pause container, and that one's network namespace.
const ListenerFD, PauseFD, NetworkFD = 3, 4, 5

// Boot is what a keeper needs to start its kernel. Both sides are of one release.
type Boot struct {
	podkernel.Pod
	Hostname string
	// Offline is true if the kernel gets only a loopback device.
	Offline bool
	// Programs is the directory of our programs, and Runtime the path of the runtime.
	Programs, Runtime string
	// Runsc is the path of gVisor's runtime. Without it, the kernel is a VM.
	Runsc string
	// Callers is the [podcgroup.Cores.CallerProcs] of the runtime.
	Callers []string
	// Kernel is the value of vmpod.Flag.
	Kernel string
	KVM    bool
}

// root has a directory for each allocation with a keeper.
const root = "/run/nomad-kubelet/keepers"

// A Keeper is the identity of one keeper. It is the first process of a PID namespace, so all processes of the pod's
// kernel end with it, and it ends last.
type Keeper struct {
	Allocation string `json:"allocation"`
	// ID has the process ID and the time of the start. It is empty if the allocation has no keeper.
	ID string `json:"id"`
}

// Of returns the latest keeper of an allocation. It can have ended.
func Of(allocation string) Keeper { return Keeper{allocation, podruns.System.Kernel(allocation)} }

func (k Keeper) path(name string) string { return filepath.Join(root, k.Allocation, name) }

// Cgroup returns the cgroup of the keeper and its kernel.
func (k Keeper) Cgroup() podcgroup.VM { return podcgroup.VM{Allocation: k.Allocation, Dir: k.path("")} }

// PID returns the keeper's process ID, or 0.
func (k Keeper) PID() int {
	text, _, _ := strings.Cut(k.ID, "-")
	pid, _ := strconv.Atoi(text) // 0 without an ID
	return pid
}

// identify returns the ID of the process that has a PID now.
func identify(pid int) string {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // empty if there is none
	const started = 19                                        // after the name; see proc_pid_stat(5)
	fields := strings.Fields(string(stat[strings.LastIndex(string(stat), ")")+1:]))
	if len(fields) <= started {
		return ""
	}
	return fmt.Sprint(pid, "-", fields[started])
}

// signal sends a signal, and reports whether the keeper has ended after at most the given time.
func (k Keeper) signal(signal unix.Signal, wait time.Duration) (ended bool) {
	fd, err := unix.PidfdOpen(k.PID(), 0)
	if err != nil {
		return identify(k.PID()) != k.ID || k.ID == ""
	}
	defer unix.Close(fd)
	if identify(k.PID()) != k.ID {
		return true
	}
	_ = unix.PidfdSendSignal(fd, signal, nil, 0) // fails if it has just ended
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(wait.Milliseconds()))
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}

// Ended reports whether no process of the keeper is left.
func (k Keeper) Ended() bool { return k.signal(0, 0) }

// End kills the keeper with its kernel, and waits. A file system that hangs can keep a process alive.
func (k Keeper) End(cause string, wait time.Duration) error {
	if f, err := os.OpenFile(k.path(causeFile), os.O_WRONLY|os.O_APPEND, 0); err == nil {
		if !k.Ended() {
			fmt.Fprintln(f, cause)
		}
		f.Close()
	}
	if !k.signal(unix.SIGKILL, wait) {
		return fmt.Errorf("the pod's kernel has not ended within %s", wait)
	}
	return nil
}

// causeFile is the keeper's standard error.
const causeFile = "cause"

// Cause returns why the latest keeper of the allocation has ended.
func (k Keeper) Cause() string {
	if killed, _ := k.Cgroup().OOMKilled(); killed { // after an error, another cause counts
		return "the pod has exceeded its memory limit"
	}
	text, _ := os.ReadFile(k.path(causeFile)) // a keeper that is killed leaves none
	line, _, _ := strings.Cut(string(text), "\n")
	return cmp.Or(printable.Line(fmt.Sprintf("%.800s", line)), "its keeper was killed")
}

// Ask connects, and sends a request.
func (k Keeper) Ask(r Request, files ...*os.File) (Conn, error) {
	socket, err := fdsock.Dial(k.path("socket"), unix.SOCK_SEQPACKET)
	if err != nil {
		return Conn{}, fmt.Errorf("reach the pod's kernel: %w", err)
	}
	if err := (Conn{socket}).Put(r, files...); err != nil {
		return Conn{}, errors.Join(err, socket.Close())
	}
	return Conn{socket}, nil
}

// Lock must be held from [Of] until a keeper is started or forgotten.
func Lock(allocation string) (*os.File, error) {
	dir := Keeper{Allocation: allocation}.path("")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	for {
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); !errors.Is(err, unix.EINTR) {
			return f, err
		}
	}
}

// Launch is the start of a keeper.
type Launch struct {
	Boot
	Allocation string
	// Agent is the path of the agent's program.
	Agent string
	// Pause is the process of the pod's pause container.
	Pause    int
	Limits   vmlimits.Limits
	OOMScore int
	Cores    podcgroup.Cores
}

// Start starts a keeper. It does not wait for the kernel.
func (l Launch) Start() (k Keeper, err error) {
	k.Allocation = l.Allocation
	if err := os.Remove(k.path("socket")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return k, err
	}
	listener, err := fdsock.Listen(k.path("socket"), unix.SOCK_SEQPACKET)
	if err != nil {
		return k, err
	}
	defer listener.Close()
	fd, err := unix.PidfdOpen(l.Pause, 0)
	if err != nil {
		return k, fmt.Errorf("find the pause container: %w", err)
	}
	pause := os.NewFile(uintptr(fd), "pause")
	defer pause.Close()
	network, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", l.Pause))
	if err != nil {
		return k, err
	}
	defer network.Close()
	cmd := exec.Command(l.Agent, Command, l.Allocation)
	cmd.Dir, cmd.Env = "/", []string{"PATH=" + os.Getenv("PATH") + ":/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"}
	cause, err := os.OpenFile(k.path(causeFile), os.O_WRONLY|os.O_CREATE|os.O_TRUNC|os.O_APPEND, 0o600)
	if err != nil {
		return k, err
	}
	defer cause.Close()
	cmd.Stderr, cmd.ExtraFiles = cause, []*os.File{listener.File, pause, network}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWNS}
	in, err := cmd.StdinPipe()
	if err != nil {
		return k, err
	}
	defer in.Close() // without a Boot, the keeper ends
	if err := cmd.Start(); err != nil {
		return k, err
	}
	pid := cmd.Process.Pid
	k.ID = identify(pid)
	cgroup := k.Cgroup()
	cgroup.Cores = l.Cores
	if err := cgroup.Join(pid); err != nil {
		return k, err
	}
	score := os.WriteFile(fmt.Sprintf("/proc/%d/oom_score_adj", pid), []byte(strconv.Itoa(l.OOMScore)), 0)
	if err := errors.Join(score, k.Cgroup().Set(l.Limits)); err != nil {
		return k, err
	}
	if err := podruns.System.WriteKernel(l.Allocation, k.ID); err != nil {
		return k, err
	}
	return k, json.NewEncoder(in).Encode(l.Boot)
}

// Remove ends the keeper of an allocation that is gone, and deletes what it has left.
func Remove(allocation string) error {
	k := Of(allocation)
	if err := k.End("the pod is gone", 5*time.Second); err != nil {
		return err
	}
	if err := k.Cgroup().Remove(); err != nil {
		return err
	}
	return os.RemoveAll(k.path(""))
}
