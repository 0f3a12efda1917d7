package vm

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/dirwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlimits"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// VM is the virtual machine of a pod. It has the same lifetime as the pod's allocation.
type VM struct {
	Console Console
	Trials  Trials

	// consoleMu guards console, and endedAt: the end of the last boot, until its log is complete.
	consoleMu sync.Mutex
	console   consoleLog
	endedAt   time.Time

	record  Record
	dir     string // the directory of its task
	archive string // the path of the disk with the files for the guest
	log     hclog.Logger
	events  machine.Events
	changed chan struct{}
	// ended gets a value when a qemu process has ended.
	ended   chan struct{}
	command commandState
	limits  machine.Limits
	tpm     tpm
	boot    bootSigns

	// claimSizes maps the path of a mounted claim's disk to the claim's capacity in bytes.
	claimSizes sync.Map
	// process is the running qemu, or nil.
	process atomic.Pointer[process]
	// starts announces that [VM.manageStarts] has taken a step.
	starts broadcast
	// lastQemu is the last result of findQemu.
	lastQemu atomic.Pointer[qemuproc.Process]
	// locks replaces claimlock.System in tests.
	locks claimlock.Dir
	// programDir replaces the directory of the agent, which has the guest program, in tests.
	programDir string
	// startError is the message of the last event about a failed start.
	startError string
}

// New returns a VM. Call Run to manage it. The argument `dir` is the directory of the Nomad task. The argument `memory`
// is the directory for disks that are kept in RAM. The callback `beginLog` creates the log file for the VM's next start
// and returns its path.
func New(dir, memory string, record Record, beginLog func() (string, error), log hclog.Logger) (*VM, error) {
	v := newVM(dir, memory, record, log)
	v.console.begin = beginLog
	return v, v.console.resume()
}

func newVM(dir, memory string, record Record, log hclog.Logger) *VM {
	v := &VM{
		Console: Console{Socket: filepath.Join(dir, vmspec.Console)},
		console: consoleLog{
			// Nomad writes the task's standard output here (client/taskrunner/logmon_hook.go, client/logmon/logmon.go).
			source: filepath.Join(filepath.Dir(dir), "alloc", "logs", filepath.Base(dir)+".stdout."),
			state:  filepath.Join(dir, "local", ".k8s", "log"),
		},
		record: record, dir: dir, archive: filepath.Join(memory, filepath.Base(vmspec.PodDisk)), log: log,
		changed: make(chan struct{}, 1),
		ended:   make(chan struct{}, 1), events: record.Event,
		limits: machine.Limits{Dir: diskfile.Dir(dir), Cgroup: record.Cgroup, Log: log},
		tpm:    tpm{diskfile.Dir(dir), record.Event, log},
		boot:   bootSigns{changed: make(chan struct{}, 1)},
	}
	v.Trials.vm = v
	v.console.heard = v.boot.hear
	return v
}

func (v *VM) files() diskfile.Dir { return diskfile.Dir(v.dir) }

func (v *VM) path(name string) string { return filepath.Join(v.dir, name) }

// Run manages the VM until ctx ends. If the VM has a command (hasCommand), Run forwards its exit code to Nomad.
func (v *VM) Run(ctx context.Context, hasCommand bool) {
	v.command.exists.Store(hasCommand)
	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() {
		if err := v.manageStarts(ctx); err != nil && ctx.Err() == nil {
			v.log.Error("watching VM starts failed, VM cannot start", "error", err)
		}
	})
	all.Go(func() { syncGuest(ctx, v.changed, v.archive, v.way) })
	if err := v.watch(ctx); err != nil && ctx.Err() == nil {
		v.log.Error("watching VM failed, it has no log and cannot be shut down by Nomad", "error", err)
	}
}

// Running reports whether qemu is running.
func (v *VM) Running() bool {
	if v.process.Load() != nil {
		return true
	}
	conn, err := net.Dial("unix", v.path(vmspec.Monitor))
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// Changed must be called when the files for the guest have changed.
func (v *VM) Changed() {
	if p := v.process.Load(); p != nil {
		p.disks.Changed()
	}
	select {
	case v.changed <- struct{}{}:
	default:
	}
}

// PressPowerButton presses the VM's power button. If the VM has not started yet, it kills qemu instead.
func (v *VM) PressPowerButton(ctx context.Context) error {
	if killed, err := v.killWaiting(); killed || err != nil {
		return err
	}
	return PressPowerButton(ctx, v.path(vmspec.Monitor))
}

// Kill ends the VM at once.
func (v *VM) Kill(ctx context.Context) error {
	if killed, err := v.killWaiting(); killed || err != nil {
		return err
	}
	if p := v.process.Load(); p != nil && p.Suspending() {
		return p.memory.Abort()
	}
	if id := v.socketID(); v.command.kill.Swap(id) != id && v.runs() {
		v.events.Warn(reasonKilled, "The guest has not shut down within the grace period, and is killed. "+
			"Its disks are as after a power cut")
	}
	asking, cancel := context.WithTimeout(ctx, monitorPatience)
	defer cancel()
	err := Kill(asking, v.path(vmspec.Monitor))
	if p := v.process.Load(); err != nil && ctx.Err() == nil && p != nil && blocked(asking, err) {
		return p.Kill()
	}
	return err
}

// Memory has MemTotal and MemAvailable from the guest's /proc/meminfo, in bytes.
type Memory struct{ Total, Available uint64 }

// Inspect returns qemu's process ID and the guest's memory statistics. The statistics are nil if the guest reports
// none.
func (v *VM) Inspect(ctx context.Context) (pid int, m *Memory, err error) {
	ctx, cancel := context.WithTimeout(ctx, monitorPatience)
	defer cancel()
	var reported *monitor.Memory
	p := v.process.Load()
	if p != nil && p.Control {
		reported, err = p.Monitor.GuestMemory(ctx)
	} else {
		pid, reported, err = monitor.Text(v.path(vmspec.Monitor)).Inspect(ctx)
	}
	if p != nil {
		pid = p.PID
	}
	return pid, (*Memory)(reported), err
}

// SetLimits saves the limits, unless the VM has some: it cannot be resized. They apply at once to a qemu that has a
// cgroup, and otherwise from the next start.
func (v *VM) SetLimits(l vmlimits.Limits) error { return v.limits.Set(l, v.qemu) }

// Throttling returns how the CPU limit has slowed down the VM since its start.
func (v *VM) Throttling() (podcgroup.Throttling, error) { return v.limits.Throttling() }

// consoleRetry is the pause after a failed copy of the console.
const consoleRetry = 5 * time.Second

// watch copies the console to the VM's log, and forwards Nomad's shutdown requests to qemu.
//
// Nomad writes a shutdown request to qemu's socket vmspec.DriverMonitor. The agent replaces that socket with its own,
// because the VM may have to be suspended, or its command signalled. Also, Nomad 1.6.3 disconnects immediately, and
// qemu before 9.0 then loses the request (chardev/char-socket.c, tcp_chr_hup).
func (v *VM) watch(ctx context.Context) error {
	watcher, err := dirwatch.New(v.dir, filepath.Dir(v.console.source))
	if err != nil {
		return err
	}
	defer watcher.Close()
	path := v.path(vmspec.DriverMonitor)
	var button *net.UnixListener
	defer func() {
		if button != nil {
			_ = button.Close()
		}
	}()
	var own fs.FileInfo // identifies the socket that watch has created
	var flushed <-chan time.Time
	for {
		// qemu creates this socket each time it starts. Wait for that before replacing the socket, or qemu would
		// overwrite ours.
		if file, err := os.Lstat(path); err == nil && (own == nil || !os.SameFile(file, own)) {
			if button != nil {
				_ = button.Close()
			}
			if button, own, err = replaceSocket(path); err != nil {
				return err
			}
			go v.serveButton(ctx, button)
		}
		var retry <-chan time.Time // no event says that a full disk has room again
		if err := v.copyConsole(); err != nil {
			v.log.Warn("copying VM console to log failed, retrying", "error", err)
			retry = time.After(consoleRetry)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-retry:
		case <-v.ended:
			flushed = time.After(assume.OutputDelay)
		case <-flushed:
		case <-watcher.Changed():
		}
	}
}

// startLog begins the log of a boot. A qemu that still waits has none, so kubectl logs shows the last boot meanwhile.
func (v *VM) startLog() {
	v.consoleMu.Lock()
	defer v.consoleMu.Unlock()
	v.endedAt = time.Time{}
	if err := v.console.start(); err != nil {
		v.log.Warn("creating VM log failed", "error", err)
	}
}

// endLog lets [VM.watch] complete the log when Nomad has written the last output.
func (v *VM) endLog() {
	v.consoleMu.Lock()
	defer v.consoleMu.Unlock()
	v.endedAt = time.Now()
	select {
	case v.ended <- struct{}{}:
	default:
	}
}

func (v *VM) copyConsole() error {
	v.consoleMu.Lock()
	defer v.consoleMu.Unlock()
	if v.endedAt.IsZero() || time.Since(v.endedAt) < assume.OutputDelay {
		return v.console.copy()
	}
	if err := v.console.end(); err != nil {
		return err
	}
	v.endedAt = time.Time{}
	return nil
}

// replaceSocket deletes a socket and listens on a new one at the same path.
func replaceSocket(path string) (l *net.UnixListener, file fs.FileInfo, err error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	if l, err = net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path}); err != nil {
		return nil, nil, err
	}
	l.SetUnlinkOnClose(false) // when l is closed, the path may be qemu's new socket
	file, err = os.Lstat(path)
	return l, file, err
}
