package podruntime

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// replaceFailed replaces the container's command after "runc create" has failed, for example because the program is
// missing. The replacement exits immediately with code 128, like a failed start in containerd
// (internal/cri/server/container_start.go). runc's error becomes the termination message.
//
// Nomad must see an ordinary exit. After a runc error, Nomad would stop the pod's other containers, or retry forever.
func (c *call) replaceFailed(spec, process object, mounts []mount, messagePath string, reason error) error {
	i := slices.IndexFunc(mounts, func(m mount) bool { return m.Destination == messagePath })
	if i < 0 {
		return errors.New("the container has no termination message")
	}
	message := runtimespec.StartError + explain(reason.Error(), memoryLimit(spec))
	if err := os.WriteFile(mounts[i].Source, []byte(message), 0o666); err != nil {
		return err
	}
	return c.replace(spec, process, mounts, endCommand)
}

// runcMemory is enough memory for runc to create a container, in bytes.
const runcMemory = 32 << 20

// explain adds the probable cause to an error of runc. If the kernel kills runc's process in the container, the error
// can be almost any. Only those about the program and the working directory certainly have another cause.
func explain(message string, memoryLimit int64) string {
	if memoryLimit <= 0 || memoryLimit >= runcMemory || strings.Contains(message, "exec: ") ||
		strings.Contains(message, "chdir ") {
		return message
	}
	return fmt.Sprintf("the memory limit of %dMi is probably too small for runc: set resources.limits.memory to at "+
		"least %dMi: %s", memoryLimit>>20, runcMemory>>20, message)
}

// replace changes the container's command to the runtime's own binary, with the given arguments. It removes a memory
// limit that is too small for that.
func (c *call) replace(spec, process object, mounts []mount, args ...string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	const program = runtimespec.StagingDir + "program"
	if err := errors.Join(
		process.set("args", append([]string{program}, args...)), process.set("cwd", "/"), spec.set("process", process),
		spec.set("mounts", append(mounts, bind(self, program, true))), dropSmallMemoryLimit(spec),
	); err != nil {
		return err
	}
	return spec.write(filepath.Join(c.bundle, specFile))
}

// createSleeper makes the container run the sleeper process instead of its real program. When the sleeper
// exits, Nomad restarts the container. The runtime then checks again whether the real program may start.
func (c *call) createSleeper(name string, spec, process object, mounts []mount, p permission) error {
	mounts = slices.DeleteFunc(mounts, func(m mount) bool { return m.Type == "bind" })
	until := ""
	if !p.at.IsZero() {
		until = strconv.FormatInt(p.at.Add(-restartTime).UnixMilli(), 10)
	}
	c.next = "runc"
	if c.runsc != "" {
		file := filepath.Join(c.bundle, sleeperName) // see awaitSleeper
		if err := errors.Join(os.WriteFile(file, nil, 0o666), os.Chmod(file, 0o666), isolate(spec, "")); err != nil {
			return err
		}
		mounts = append(mounts, bind(file, runtimespec.StagingDir+sleeperName, false))
	}
	return errors.Join(process.set("env", []string{}), c.replace(spec, process, mounts, waitCommand, until),
		c.writeMetadata(metadata{Name: name, Sleeper: true, PIDFile: c.pidFile}))
}

// endCommand is the argument that makes this program exit with code 128. [call.replaceFailed] uses it to report that a
// container could not start.
const endCommand = "end"
