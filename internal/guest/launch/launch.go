// Package launch starts the guest program in a VM, keeps it running, and connects it to its port.
//
// At each boot, nomadprovider/vm/guest/apply.sh copies the program to a tmpfs of its own, and calls [Start]. The
// program keeps its files in that directory.
package launch

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/output"
	"github.com/nomad-kubelet/nomad-kubelet/internal/guest/server"
)

const (
	// readyFile exists when the program has had its port open.
	readyFile = "ready"
	// restarts is a script that runs the program again after a crash. With SELinux, systemd also needs a shell to start a
	// program from a tmpfs.
	restarts = `while :; do "$0" serve; sleep 1; done`

	portTimeout  = 10 * time.Second
	readyTimeout = time.Minute
)

// Start starts [Serve] in the background, and returns when that has its port.
func Start() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if _, err := findPort(); err != nil {
		_ = exec.Command("modprobe", "virtio_console").Run() // the port decides
		if err := await(portTimeout, func() error { _, err := findPort(); return err }); err != nil {
			return err
		}
	}
	if argv := []string{"/bin/sh", "-c", restarts, self}; !startUnit(argv) {
		loop := exec.Command(argv[0], argv[1:]...)
		loop.Dir, loop.SysProcAttr = "/", &syscall.SysProcAttr{Setsid: true}
		if err := loop.Start(); err != nil {
			return err
		}
	}
	ready := filepath.Join(filepath.Dir(self), readyFile)
	if await(readyTimeout, func() error { _, err := os.Stat(ready); return err }) != nil {
		return fmt.Errorf("the program has not opened its port within %s", readyTimeout)
	}
	return nil
}

// AwaitPort opens the program's port in a guest that has just loaded its driver.
func AwaitPort() (port io.ReadWriter, err error) {
	err = await(portTimeout, func() (err error) { port, err = openPort(); return err })
	return port, err
}

// startUnit runs a command as a unit of systemd, if the guest has that. It would otherwise end with cloud-init's unit.
// Without the default dependencies, it starts at once, and lasts until the end of a shutdown.
func startUnit(argv []string) bool {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return false
	}
	always := []string{
		"--quiet", "--no-block", "--unit=nomad-kubelet-guest", "--description=nomad-kubelet guest program",
		"--property=DefaultDependencies=no", "--property=Restart=always", "--property=KillMode=process",
	}
	// The commands of users are in this unit. Before version 243, systemd refuses some of these.
	newer := []string{"--property=OOMPolicy=continue", "--property=TasksMax=infinity", "--property=IgnoreOnIsolate=yes"}
	return exec.Command("systemd-run", slices.Concat(always, newer, argv)...).Run() == nil ||
		exec.Command("systemd-run", slices.Concat(always, argv)...).Run() == nil
}

// await repeats a check until it succeeds, and returns its last result.
func await(timeout time.Duration, check func() error) error {
	for end := time.Now().Add(timeout); ; time.Sleep(20 * time.Millisecond) {
		if err := check(); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// Serve serves the agent until the port fails.
func Serve() error {
	// The memory is the guest's.
	runtime.GOMAXPROCS(min(runtime.NumCPU(), 2))
	debug.SetGCPercent(50)
	// If the boot has left these signals ignored, all commands would ignore them, too. A handler is not inherited.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP, syscall.SIGINT)
	self, selfErr := os.Executable()
	p, err := openPort()
	if err := errors.Join(selfErr, err); err != nil {
		return err
	}
	dir := filepath.Dir(self)
	relay, err := output.Start(dir)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, readyFile), nil, 0o600); err != nil {
		return err
	}
	return server.Serve(p, dir, relay.Flush)
}
