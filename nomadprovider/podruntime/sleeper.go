package podruntime

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"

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
	if err := os.WriteFile(mounts[i].Source, []byte(runtimespec.StartError+reason.Error()), 0o666); err != nil {
		return err
	}
	return c.replace(spec, process, mounts, endCommand)
}

// replace changes the container's command to the runtime's own binary, with the given arguments.
func (c *call) replace(spec, process object, mounts []mount, args ...string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	const program = runtimespec.StagingDir + "program"
	if err := errors.Join(
		process.set("args", append([]string{program}, args...)), process.set("cwd", "/"), spec.set("process", process),
		spec.set("mounts", append(mounts, bind(self, program, true))),
	); err != nil {
		return err
	}
	return spec.write(filepath.Join(c.bundle, "config.json"))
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
	return errors.Join(process.set("env", []string{}), c.replace(spec, process, mounts, waitCommand, until),
		c.writeMetadata(metadata{Name: name, Sleeper: true}))
}

// endCommand is the argument that makes this program exit with code 128. [call.replaceFailed] uses it to report that a
// container could not start.
const endCommand = "end"
