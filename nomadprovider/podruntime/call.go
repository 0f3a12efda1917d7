package podruntime

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/gpuhold"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/standin"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ocilog"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// call is one invocation of the runtime. Docker invokes the runtime through containerd's shim, with runc's arguments.
type call struct {
	args []string
	// command is the runc command, such as "create". id is the container's ID.
	command, id string
	// log is the path of runc's log file. containerd reads errors from it.
	log string
	// bundle is the container's directory. It is set only for create.
	// process is the path of the process specification. It is set only for exec.
	bundle, process string
	// pidFile is where runc writes the ID of the new process.
	pidFile string
	// next is the name of the underlying runtime: runc, or nvidia-container-runtime for a container with GPUs.
	next string
	// isolation can replace next by its own runtime.
	isolation isolation
	// root is the state directory of the underlying runtime.
	root string
	// files are passed to the underlying runtime, after the standard streams.
	files []*os.File
	// disconnected is true if the pod's sandbox had no address at the beginning of create.
	disconnected bool
	// dockerCgroup is the container's cgroupsPath before [call.joinPodCgroup] has changed it, or empty.
	dockerCgroup string
	// unlockClaims undoes [call.lockClaims], and unlockGPUs [call.lockGPUs]. They are nil before that.
	unlockClaims, unlockGPUs func()
}

// flags are the global and per-command flags of runc that take a value.
var flags = map[string]bool{
	"--root": true, "--log": true, "--log-format": true, "--rootless": true, "--criu": true,
	"--bundle": true, "-b": true, "--process": true, "-p": true, "--pid-file": true, "--console-socket": true,
	"--preserve-fds": true,
}

func parse(args []string) *call {
	runsc, args := gvisor.CutFlag(args)
	vmKernel, args := vmpod.CutFlag(args)
	c := &call{args: args, next: "runc"}
	c.isolation = inRunc{c}
	if runsc != "" {
		c.isolation = &inGVisor{inRunc: inRunc{c}, runsc: runsc}
	} else if vmKernel != "" {
		c.isolation = &inKernel{inRunc: inRunc{c}, vmKernel: vmKernel}
	}
	for i := 0; i < len(args); i++ {
		name, value, joined := strings.Cut(args[i], "=")
		if !strings.HasPrefix(name, "-") {
			if c.command == "" {
				c.command = name
			} else if c.id == "" {
				c.id = name
			}
			continue
		}
		if flags[name] && !joined && i+1 < len(args) {
			i++
			value = args[i]
		}
		switch name {
		case "--root":
			c.root = value
		case "--log":
			c.log = value
		case "--bundle", "-b":
			c.bundle = value
		case "--process", "-p":
			c.process = value
		case "--pid-file":
			c.pidFile = value
		}
	}
	return c
}

// replacePath changes a field of c, and the argument from which [parse] has taken it.
func (c *call) replacePath(field *string, to string) {
	for i, arg := range c.args {
		if arg == *field {
			c.args[i] = to
		} else if name, value, _ := strings.Cut(arg, "="); flags[name] && value != "" && value == *field {
			c.args[i] = name + "=" + to
		}
	}
	*field = to
}

// Run is the main function of the runtime. It takes the command-line arguments of runc.
//
// Run never returns on success: it exits, or replaces this process with runc. On failure, it writes the error to runc's
// log file and returns the error.
func Run(args []string) error {
	switch {
	case slices.Equal(args, []string{endCommand}):
		os.Exit(runtimespec.StartErrorCode)
	case len(args) == 2 && args[0] == waitCommand:
		wait(args[1])
	case len(args) == 2 && args[0] == gpuhold.Command:
		if err := gpuhold.ListAllowed(args[1], os.Stdout); err != nil {
			return err
		}
		os.Exit(0)
	case slices.Equal(args, []string{standin.Command}):
		os.Exit(standin.Run())
	case slices.Equal(args, []string{standin.HoldCommand}):
		os.Exit(standin.Hold())
	}
	// Stay on one thread. Namespaces belong to a thread, so the thread that enters them must also start runc.
	runtime.LockOSThread()
	c := parse(args)
	c.findState()
	c.findKernel()
	var err error
	switch c.command {
	case "create":
		err = c.create()
	case "exec":
		c.isolation.prepareExec()
		err = c.exec()
	case "start":
		err = c.start()
	case "kill":
		c.recordSignal()
	case "delete":
		c.recordEnd()
	}
	if err == nil {
		err = c.execNext()
	}
	return c.report(err)
}

// execNext replaces this process with the underlying runtime (c.next, usually runc). It returns only if that fails.
func (c *call) execNext() error {
	path, args, err := c.isolation.underlying()
	if err != nil {
		return err
	}
	return syscall.Exec(path, append([]string{path}, args...), os.Environ())
}

// report writes an error to the log. containerd's shim, which calls this program, returns the last error in the log to
// Docker.
func (c *call) report(err error) error {
	return errors.Join(err, c.write("error", err))
}

// write adds a line to the log.
func (c *call) write(level string, message error) error {
	line, _ := json.Marshal(map[string]string{
		"level": level, "msg": message.Error(), "time": time.Now().Format(time.RFC3339),
	})
	f, err := os.OpenFile(c.log, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return nil // there is no log file if somebody runs the runtime by hand
	}
	_, err = f.Write(append(line, '\n'))
	return errors.Join(err, f.Close())
}

// runNext runs runc, or NVIDIA's wrapper of runc, as a child process. On failure, it returns runc's error.
func (c *call) runNext() error {
	path, args, err := c.isolation.underlying()
	if err != nil {
		return err
	}
	cmd := exec.Command(path, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = os.Stdin, os.Stdout, os.Stderr, c.files
	if err = cmd.Run(); err == nil {
		return nil
	}
	return ocilog.Explain(c.log, fmt.Errorf("%s %s: %w", filepath.Base(path), c.command, err))
}
