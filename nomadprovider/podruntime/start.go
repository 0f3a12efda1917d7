package podruntime

import (
	"errors"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// start handles `runc start`. It returns only after a failure.
//
// runsc notices a missing program only now, and the sandbox then exits with [runtimespec.StartErrorCode] by itself. runc
// fails if the kernel has just killed its process. Nomad must see both as an ordinary exit; see [call.replaceFailed].
func (c *call) start() error {
	m, _ := c.readMetadata() // without it, an error fails the start
	if err := c.runNext(); err != nil {
		if m.Message == "" || !exits(m.PIDFile) {
			return err
		}
		c.warn(writeMessage(m.Message, runtimespec.StartError+explain(err.Error(), m.MemoryLimit)))
	} else if err := c.isolation.started(m); err != nil {
		c.warn(writeMessage(m.Message, runtimespec.StartError+err.Error()))
	}
	c.recordStart()
	os.Exit(0)
	return nil
}

// failedStartExit is how long a sandbox may take to exit after a failed start. gVisor waits two seconds.
const failedStartExit = 10 * time.Second

// exits reports whether the process in a PID file ends within [failedStartExit].
func exits(pidFile string) bool {
	data, _ := os.ReadFile(pidFile) // Atoi reports the error
	pid, err := strconv.Atoi(strings.TrimSpace(string(data)))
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
