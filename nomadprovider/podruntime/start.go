package podruntime

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/procstart"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// startLimit is how long the start of a program may take.
const startLimit = time.Minute

// start handles `runc start`. It returns only after a failure.
//
// runsc notices a missing program only now, and the sandbox then exits with [runtimespec.StartErrorCode] by itself. runc
// fails if the kernel has just killed its process. Nomad must see both as an ordinary exit; see [call.replaceFailed].
func (c *call) start() error {
	m, _ := c.readMetadata() // without it, an error fails the start
	confirmed := false
	if err := c.runNext(); err != nil {
		if m.Message == "" || !exits(m.PIDFile) {
			return err
		}
		c.warn(writeMessage(m.Message, runtimespec.StartError+explain(err.Error(), m.MemoryLimit)))
	} else if m.Name != "" && !m.Sleeper && !m.Failed {
		err := c.isolation.started(m)
		if confirmed = err == nil; !confirmed && !errors.Is(err, procstart.ErrEnded) {
			c.warn(writeMessage(m.Message, runtimespec.StartError+err.Error()))
		}
	}
	c.recordStart(confirmed)
	os.Exit(0)
	return nil
}

func (c inRunc) started(m metadata) error {
	pid, err := readPID(m.PIDFile)
	if err != nil {
		return nil // somebody runs the runtime by hand; the shim always passes --pid-file
	}
	if err = procstart.Await(pid, startLimit); err != nil && !errors.Is(err, procstart.ErrEnded) {
		_ = unix.Kill(pid, unix.SIGKILL) // fails if it has just ended
	} else if err != nil && tooSmallForRunc(m.MemoryLimit) {
		if victim, _ := c.oomVictim(); victim == runcInit {
			return errors.New(explain("the kernel has killed runc before the program began", m.MemoryLimit))
		}
	}
	return err
}

func readPID(file string) (int, error) {
	data, _ := os.ReadFile(file) // Atoi reports the error
	return strconv.Atoi(strings.TrimSpace(string(data)))
}

// failedStartExit is how long a sandbox may take to exit after a failed start. gVisor waits two seconds.
const failedStartExit = 10 * time.Second

// exits reports whether the process in a PID file ends within [failedStartExit].
func exits(pidFile string) bool {
	pid, err := readPID(pidFile)
	if err != nil {
		return false
	}
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return errors.Is(err, unix.ESRCH)
	}
	defer unix.Close(fd)
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(failedStartExit.Milliseconds()))
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}
