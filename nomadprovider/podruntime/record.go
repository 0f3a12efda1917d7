package podruntime

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// logSource returns the location of the container's log. It finds Docker's data directory from the path of the root
// file system, and the allocation's directory from Nomad's mounts.
func (c *call) logSource(spec object, mounts []mount) (s podlogs.Source) {
	var root struct{ Path string }
	_ = spec.get("root", &root) // runc reports the error
	for dir := filepath.Dir(root.Path); len(dir) > 1; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "containers", c.id)); err == nil {
			s.DataRoot, s.ID = dir, c.id
			break
		}
	}
	for _, m := range mounts {
		if m.Destination == assume.AllocMount {
			s.Allocation = filepath.Dir(m.Source)
		}
	}
	return s
}

// dockerImage returns Docker's ID and the stop signal of a container's image. They are empty if they are unknown. The
// agent cannot ask Docker, because a short container is gone by then.
func dockerImage(of podlogs.Source) (id, stopSignal string) {
	var config struct{ StopSignal string }
	if container, err := read(assume.ContainerConfig(of.DataRoot, of.ID)); err == nil {
		_ = errors.Join(container.get("Image", &id), container.get("Config", &config)) // both have defaults
	}
	return id, config.StopSignal
}

// beginLog creates the log of a new container and returns its path. After an error, it logs a warning and returns "",
// so that the container can start anyway.
func (c *call) beginLog(name string, from podlogs.Source) string {
	if name == "" || from.DataRoot == "" || from.Allocation == "" {
		return ""
	}
	path, err := podlogs.System.Begin(name, from)
	c.warn(err)
	return path
}

// recordStart records that the container has started. confirmed is false if its program was not seen to run.
func (c *call) recordStart(confirmed bool) {
	n, err := c.readMetadata()
	switch {
	case err != nil:
	case n.Sleeper:
		c.awaitSleeper(n.PIDFile)
		err = n.change(func(r *podruns.Run) { r.Sleeper = c.id })
	default:
		err = n.change(func(r *podruns.Run) {
			r.Address, r.DockerImage, r.ImageStopSignal, r.Size = n.Address, n.Image, n.StopSignal, n.Size
			sandbox := podruns.System.Sandbox(podruns.Allocation(n.Name))
			if r.ImageName, r.Sandbox = n.ImageName, sandbox.ID; sandbox.ID != "" {
				r.Address = sandbox.Address // the pod's status gets this one
			}
			if n.Keeper.Allocation == podruns.Allocation(n.Name) { // an ephemeral container has no start order
				r.Kernel = n.Keeper.ID
			}
			r.Start(c.id, nextRun(r, podlogs.System, n.Log), time.Now())
			r.Unconfirmed = !confirmed
		})
		if n.Log != "" {
			err = errors.Join(err, podlogs.Start(n.Log))
		}
	}
	c.warn(err)
}

// nextRun returns the restart count of a container that starts with a new log. A failed start can also leave a log, so
// the logs count only if the record is lost.
func nextRun(r *podruns.Run, logs podlogs.Dir, log string) int {
	switch {
	case !r.Started.IsZero():
		return r.Restarts + 1
	case logs.Started(r.Log):
		return podlogs.Number(log)
	}
	return 0
}

// signalFile is a file in the bundle directory. Its modification time is that of the container's latest signal.
const signalFile = "pod-signal"

// signalEffect is how long after a signal an exit counts as its effect. A signal can also just ask for a reload.
const signalEffect = 30 * time.Second

// recordSignal records that the container gets a signal. It ignores SIGKILL, which containerd also sends after an exit.
func (c *call) recordSignal() {
	if c.log != "" && c.args[len(c.args)-1] != "9" {
		c.warn(os.WriteFile(filepath.Join(filepath.Dir(c.log), signalFile), []byte{'\n'}, 0o600))
	}
}

// interrupted reports whether the container has ended after a signal that did not come from the agent.
func (c *call) interrupted(name string) bool {
	signal, err := os.Stat(filepath.Join(filepath.Dir(c.log), signalFile))
	signaled := err == nil && time.Since(signal.ModTime()) < signalEffect
	return !podruns.System.Stopping(name, c.id) && (signaled || shuttingDown())
}

// shuttingDown reports whether systemd is shutting the machine down. It then signals the containers itself, without
// Docker and the runtime.
func shuttingDown() bool {
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() // fails in all states but one
	return string(state) == "stopping\n"
}

// recordEnd saves the log of a container before the container is deleted, and records the exit time and the termination
// message.
func (c *call) recordEnd() {
	n, err := c.readMetadata()
	oomKilled, endErr := c.isolation.ended(n)
	c.warn(endErr)
	if err == nil && n.Log != "" {
		err = podlogs.End(n.Log)
	}
	text, messageErr := readMessage(n.Message)
	c.warn(errors.Join(err, messageErr, n.change(func(r *podruns.Run) {
		if n.Sleeper {
			r.Sleeper, r.WaitingID = "", ""
		} else if r.Running() && r.ID == c.id {
			r.End(text, time.Now())
			r.Last().OOMKilled, r.Last().Interrupted = oomKilled, c.interrupted(n.Name)
			r.Last().Replaced = podruns.System.Replacing(n.Name, c.id)
		}
	})))
}

// change applies f to the container's record of starts and exits, and saves the result. It does nothing if the
// container has no record.
func (m *metadata) change(f func(*podruns.Run)) error {
	if m.Name == "" {
		return nil
	}
	run, err := podruns.System.Read(m.Name)
	if err != nil {
		return err
	}
	f(&run)
	return podruns.System.Write(m.Name, run)
}

// warn writes an error to the log as a warning.
func (c *call) warn(err error) {
	if err != nil {
		_ = c.write("warning", err)
	}
}
