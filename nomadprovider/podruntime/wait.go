package podruntime

import (
	"errors"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podnet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const (
	// maxWait is how long the runtime delays "runc create" before it runs the sleeper. Keep it short: the delay also
	// blocks other work in Docker, such as removing images.
	maxWait = 5 * time.Second
	// restartTime is how long Nomad needs to restart a container, plus a margin. The sleeper exits this long before the
	// back-off ends, so that the real program starts on time.
	restartTime = 1500 * time.Millisecond
)

// permission is the decision whether a container may start.
type permission struct {
	start bool
	// at is when to ask again, for example at the end of the back-off. If it is zero, the agent ends the sleeper.
	at time.Time
	// succeed is true if the sleeper exits with 0 at once.
	succeed bool
	// inputs are those for the start. They are nil if the job has none.
	inputs *inputs.Container
}

// await waits until the container may start, but at most for [maxWait]. The result tells the caller whether to start
// the real program now. image is the ID of the image with which Docker has created the container.
func (c *call) await(name, allocationDir, image string, want *runtimespec.Container) (p permission, err error) {
	c.warn(errors.Join(podruns.System.Prepare(), podruns.System.Restore(allocationDir, name)))
	run, err := podruns.System.Read(name)
	if err != nil {
		return p, err
	}
	run.Allocation, run.Disconnected = allocationDir, c.disconnected
	first := run.Started.IsZero()
	dir, task := inputsOf(name, want)
	var in inputs.Stored
	if want.Inputs {
		if in, err = dir.Read(task); err != nil {
			return p, err
		}
	}
	if in.ImageChanged() || in.Size.Replaces(run.Size) {
		run.Crashes, run.Next = 0, time.Time{} // as on a kubelet, each image and size has its own back-off
	}
	if want.Rule.Once && !run.Replaced() && (!first || podlogs.System.Started(want.Log)) {
		if first { // an older runtime has lost the record in a reboot
			run.Start("", 0, time.Now())
			run.End("", time.Now())
		} else if want.Rule.Init {
			p = afterInit(name, run)
		}
		return p, writeRecord(name, run, want, "")
	}
	if podruns.System.StartsBlocked(name) {
		return p, writeRecord(name, run, want, "")
	}
	if time.Until(run.Next) > maxWait {
		return permission{at: run.Next}, writeRecord(name, run, want, "")
	}
	agentDecides := run.Rebooted || run.Disconnected || podruns.System.Sandbox(podruns.Allocation(name)).Connecting ||
		first && len(want.Rule.After) > 0 || !first && len(want.Rule.Final) > 0
	unprepared := func() bool {
		return want.Mounts && !mountdirs.System.Ready(podruns.Allocation(name)) || !hasNamespaces(name, want)
	}
	needsPolicies := first && !want.Once && podnet.Has(podruns.Allocation(name), want.Namespaces)
	agentDecides = agentDecides || needsPolicies || unprepared()
	patience := maxWait
	if want.Inputs {
		agentDecides = agentDecides || !in.Ready(run.ID)
		if in.Alias.Placeholder || in.ImageChanged() || in.Invalid != "" {
			patience = 0 // this container will not be the one that starts
		}
	}
	waitingID := ""
	if agentDecides {
		waitingID = c.id
	}
	if agentDecides && want.Once {
		return p, errors.New("the agent has not prepared the container") // Nomad would not restart a sleeper
	}
	if err := writeRecord(name, run, want, waitingID); err != nil {
		return p, err
	}
	if agentDecides {
		if ok, err := podruns.System.Await(name, c.id, patience); !ok || err != nil {
			return p, err
		}
	}
	time.Sleep(time.Until(run.Next))
	if unprepared() {
		return permission{at: time.Now()}, nil // the next attempt asks the agent
	}
	if p.start = !podruns.System.StartsBlocked(name); !p.start || !want.Inputs {
		return p, nil
	}
	in, err = dir.Read(task)
	if !in.Ready(run.ID) || image != "" && image != in.Alias.ID {
		return permission{at: time.Now()}, err // the alias or the inputs have changed, so Docker must start over
	}
	return permission{start: true, inputs: &in.Container}, err
}

// afterInit is for an init container that must not run again. Nomad restarts one that has succeeded if Docker has
// reported an OOM kill. With cgroup v1, that can be the kill of any process in the pod.
func afterInit(name string, run podruns.Run) permission {
	last := run.Last()
	if last == nil || run.Rebooted || last.Interrupted {
		return permission{}
	}
	codes, _ := podruns.System.ExitCodes(name) // empty until the agent has written them
	if code, known := codes[last.ID]; known {
		return permission{succeed: code == 0}
	}
	return permission{at: time.Now().Add(restartTime + time.Since(last.Ended) + time.Second)}
}

// writeRecord saves a container's record for the agent, before the container starts. If the start needs the agent's
// permission, pass the container's Docker ID as waitingID. Otherwise pass "".
func writeRecord(name string, run podruns.Run, want *runtimespec.Container, waitingID string) error {
	run.Log, run.Rule, run.Lifecycle, run.WaitingID, run.Sleeper = want.Log, *want.Rule, want.Lifecycle, waitingID, ""
	run.MeasureDisk, run.Inputs, run.Mounts = want.MeasureDisk, want.Inputs, want.Mounts
	return podruns.System.Write(name, run)
}

// taskDir returns the directory of the Nomad task. It derives the path from Nomad's mount of /local.
func taskDir(mounts []mount) string {
	for _, m := range mounts {
		if m.Destination == assume.LocalMount {
			return filepath.Dir(m.Source)
		}
	}
	return ""
}

// waitCommand is the argument that runs this program as the sleeper process. See [call.createSleeper].
const waitCommand = "wait"

// succeedNow replaces the sleeper's deadline for [permission.succeed].
const succeedNow = "succeed"

// wait sleeps until a signal arrives or a deadline passes, and then exits the process. The deadline is in Unix
// milliseconds, or empty for none.
func wait(until string) {
	if until == succeedNow {
		os.Exit(0)
	}
	signals := make(chan os.Signal, 1)
	// An image can name any stop signal. Go uses SIGURG itself.
	for s := syscall.Signal(1); s <= 64; s++ {
		if s != syscall.SIGURG {
			signal.Notify(signals, s)
		}
	}
	// See awaitSleeper. The second file exists only in gVisor.
	_ = os.WriteFile("/proc/self/comm", []byte(sleeperName), 0)
	if f, err := os.OpenFile(runtimespec.StagingDir+sleeperName, os.O_WRONLY, 0); err == nil {
		_, _ = f.WriteString(sleeperName + "\n")
	}
	var timer <-chan time.Time
	if ms, err := strconv.ParseInt(until, 10, 64); err == nil && ms > 0 {
		timer = time.After(time.Until(time.UnixMilli(ms)))
	}
	select {
	case <-timer:
	case <-signals:
	}
	os.Exit(runtimespec.WaitCode)
}

// sleeperName is the name that the sleeper gives to its process when it handles signals.
const sleeperName = "sleeper"

// awaitSleeper waits a moment until the sleeper handles signals. Until then, it would miss Nomad's stop signal, and
// delay the deletion of its pod for the whole grace period.
func (c *call) awaitSleeper(pidFile string) {
	file := c.isolation.sleeperSign(pidFile)
	for end := time.Now().Add(time.Second); time.Now().Before(end); time.Sleep(2 * time.Millisecond) {
		name, err := os.ReadFile(file)
		if err != nil || string(name) == sleeperName+"\n" {
			return
		}
	}
}
