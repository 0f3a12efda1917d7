package podruntime

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// replaceFailed replaces the container's command after "runc create" has failed, for example because the program is
// missing. The replacement exits immediately with code 128, like a failed start in containerd
// (internal/cri/server/container_start.go). runc's error becomes the termination message.
//
// Nomad must see an ordinary exit. After a runc error, Nomad would stop the pod's other containers, or retry forever.
func (c *call) replaceFailed(spec, process object, messageFile string, reason error) error {
	if messageFile == "" {
		return errors.New("the container is not that of a Nomad task")
	}
	if err := writeMessage(messageFile, runtimespec.StartError+explain(reason.Error(), memoryLimit(spec))); err != nil {
		return err
	}
	return c.becomeHelper(spec, process, nil, endCommand)
}

// explain adds the probable cause to an error of runc. If the kernel kills runc's process in the container, the error
// can be almost any. Only those about the program and the working directory certainly have another cause.
func explain(message string, memoryLimit int64) string {
	if !tooSmallForRunc(memoryLimit) || strings.Contains(message, "exec: ") || strings.Contains(message, "chdir ") {
		return message
	}
	return fmt.Sprintf("the memory limit of %dMi is probably too small for runc: set resources.limits.memory to at "+
		"least %dMi: %s", memoryLimit>>20, runcMemory>>20, message)
}

// tooSmallForRunc reports whether runc itself can exceed a memory limit. 0 means no limit.
func tooSmallForRunc(memoryLimit int64) bool { return memoryLimit > 0 && memoryLimit < runcMemory }

// createSleeper makes the container run the sleeper process instead of its real program. When the sleeper
// exits, Nomad restarts the container. The runtime then checks again whether the real program may start.
func (c *call) createSleeper(name string, spec, process object, p permission) error {
	until := ""
	if p.succeed {
		until = succeedNow
	} else if !p.at.IsZero() {
		until = strconv.FormatInt(p.at.Add(-restartTime).UnixMilli(), 10)
	}
	mounts, err := c.isolation.sleeperMounts()
	if err != nil {
		return err
	}
	return errors.Join(c.becomeHelper(spec, process, mounts, waitCommand, until),
		c.writeMetadata(metadata{Name: name, Sleeper: true, PIDFile: c.pidFile}))
}

// endCommand is the argument that makes this program exit with code 128. [call.replaceFailed] uses it to report that a
// container could not start.
const endCommand = "end"
