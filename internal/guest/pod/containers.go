package pod

import (
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ocilog"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/procstart"
	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/server"
)

// guest has the processes that have started, and whose end the keeper has yet to learn.
type guest struct {
	// running has a func(syscall.Signal) error for each ID.
	running sync.Map
	// mounts has the mount points that go with a container, by its ID.
	mounts sync.Map
}

func dirOf(id string) string { return filepath.Join(guestapi.ProcessesDir, id) }

// serve is a [server.Handler].
func (g *guest) serve(call server.Call, r guestapi.Request) (uint8, error) {
	switch r.Op {
	case guestapi.OpPrepare:
		return 0, prepare(*r.Machine)
	case guestapi.OpRun:
		return g.run(call, r)
	case guestapi.OpKill:
		if kill, ok := g.running.Load(r.ID); ok {
			_ = kill.(func(syscall.Signal) error)(syscall.Signal(r.Signal)) // fails if the process has just ended
		}
		return 0, nil
	case guestapi.OpRemove:
		return g.remove(r.ID)
	case guestapi.OpUsage:
		return 0, writeUsage(call, r.ID)
	case guestapi.OpDial:
		return 0, dial(call, r.Port)
	case guestapi.OpClock:
		return 0, shiftClock(call, r.Shift)
	case guestapi.OpLinger:
		podkernel.AwaitSent()
		return 0, nil
	}
	return 0, fmt.Errorf("unknown request %q", r.Op)
}

// run implements [guestapi.OpRun].
func (g *guest) run(call server.Call, r guestapi.Request) (uint8, error) {
	p, dir := r.Process, dirOf(r.ID)
	spec := filepath.Join(dir, "config.json")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(spec, p.Spec, 0o600)); err != nil {
		return 0, err
	}
	args := []string{"run", "--bundle", dir, r.ID}
	if p.Container != "" {
		args = []string{"exec", "--process", spec, p.Container}
		defer os.RemoveAll(dir)
	} else if err := g.mount(r.ID, p); err != nil {
		return 0, err
	}
	if p.Firewall {
		loadFirewall()
	}
	defer g.running.Delete(r.ID)
	return call.Run(r, func(stdio [3]*os.File) (*os.Process, *os.File, error) {
		pid, terminal, err := detach(dir, args, stdio, r.Terminal)
		if err != nil {
			return nil, nil, err
		}
		process, _ := os.FindProcess(pid) // never fails on Linux. As an orphan of runc, it is our child
		sign := byte(guestapi.SignRuns)
		if p.Container != "" {
			g.running.Store(r.ID, func(s syscall.Signal) error { return syscall.Kill(-pid, s) })
		} else {
			g.running.Store(r.ID, func(s syscall.Signal) error { return process.Signal(s) })
			_ = offerPIDs(r.ID, pid)                        // whoever needs the link reports that it is missing
			if procstart.Await(pid, math.MaxInt64) != nil { // the runtime has the limit
				sign = guestapi.SignEnded
			}
		}
		_, _ = call.Write([]byte{sign}) // if nobody waits, the process gets the signal of the request
		return process, terminal, nil
	})
}

// detach lets runc start a process. args begins with runc's command.
func detach(dir string, args []string, stdio [3]*os.File, withTerminal bool) (pid int, terminal *os.File, err error) {
	log, pidFile, socket := dir+"/log", dir+"/pid", dir+"/tty"
	cmd := exec.Command(guestapi.Runc, "--log", log, "--log-format", "json", args[0], "--detach", "--pid-file", pidFile)
	var console fdsock.Socket
	if withTerminal {
		if console, err = fdsock.Listen(socket, unix.SOCK_STREAM); err != nil {
			return 0, nil, err
		}
		defer console.Close()
		cmd.Args = append(cmd.Args, "--console-socket", socket)
	} else {
		cmd.Stdin, cmd.Stdout, cmd.Stderr = stdio[0], stdio[1], stdio[2]
	}
	cmd.Args = append(cmd.Args, args[1:]...)
	if err := cmd.Run(); err != nil {
		return 0, nil, ocilog.Explain(log, err)
	}
	if withTerminal {
		terminal, err = console.AcceptTerminal()
	}
	text, readErr := os.ReadFile(pidFile)
	pid, parseErr := strconv.Atoi(string(text))
	return pid, terminal, errors.Join(err, readErr, parseErr)
}

func offerPIDs(id string, pid int) error {
	return os.Symlink(fmt.Sprintf("/proc/%d/ns/pid", pid), filepath.Join(dirOf(id), guestapi.PIDNamespace))
}

// mount prepares the sources of a container's mounts.
func (g *guest) mount(id string, p *guestapi.Process) error {
	own := append([]string(nil), p.Sources...)
	defer func() { g.mounts.Store(id, own) }()
	// The first use of a source mounts it. In the namespace of a container, it would be another file system for each.
	for _, source := range append(p.Shared, p.Sources...) {
		if _, err := os.Stat(source + "/."); err != nil && !errors.Is(err, unix.ENOTDIR) {
			return err
		}
	}
	for name, sub := range p.SubPaths {
		at := filepath.Join(dirOf(id), name)
		if err := mountBeneath(sub, at); err != nil {
			return fmt.Errorf("mount a subPath: %w", err) // the path can have the value of a Secret
		}
		own = append(own, at)
	}
	return nil
}

// mountBeneath mounts what it has opened, because another container can change the links on the way at any time.
func mountBeneath(sub guestapi.SubPath, at string) error {
	volume, err := os.Open(sub.Volume)
	if err != nil {
		return err
	}
	defer volume.Close()
	fd, err := unix.Openat2(int(volume.Fd()), filepath.Clean(sub.Path), &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS,
	})
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	source := "/proc/self/fd/" + strconv.Itoa(fd)
	info, err := os.Stat(source)
	if err == nil && info.IsDir() {
		err = os.Mkdir(at, 0o700)
	} else if err == nil {
		err = os.WriteFile(at, nil, 0o600)
	}
	if err != nil {
		return err
	}
	return unix.Mount(source, at, "", unix.MS_BIND|unix.MS_REC, "")
}

// remove implements [guestapi.OpRemove].
func (g *guest) remove(id string) (oomKilled uint8, err error) {
	if counters(id, "memory.events")["oom_kill"] > 0 {
		oomKilled = 1
	}
	log := dirOf(id) + "/log"
	_ = os.MkdirAll(dirOf(id), 0o700) // the container may never have started
	if err := exec.Command(guestapi.Runc, "--log", log, "--log-format", "json", "delete", "--force", id).Run(); err != nil {
		return 0, ocilog.Explain(log, err)
	}
	if mounts, ok := g.mounts.LoadAndDelete(id); ok {
		for _, at := range mounts.([]string) {
			if err := unix.Unmount(at, unix.MNT_DETACH); err != nil && filepath.Dir(at) == dirOf(id) {
				return 0, err // the next step would delete the files of a volume
			}
		}
	}
	return oomKilled, os.RemoveAll(dirOf(id))
}
