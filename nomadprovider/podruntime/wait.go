package podruntime

import (
	"errors"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const (
	// maxWait is how long the runtime may delay "runc create". Keep it short: the delay also blocks other work in
	// Docker, such as removing images.
	maxWait = 5 * time.Second
	// restartTime is how long Nomad needs to restart a container, plus a margin. The sleeper exits this long before the
	// back-off ends, so that the real program starts on time.
	restartTime = 1500 * time.Millisecond
)

// permission is the decision whether a container may start.
type permission struct {
	start bool
	// at is the time when the restart back-off ends. It is set only if the back-off is the reason for the wait.
	at time.Time
}

// await waits until the container may start, but at most for [maxWait]. The result tells the caller whether to start
// the real program now.
func (c *call) await(name, allocationDir string, want *runtimespec.Container) (p permission, err error) {
	c.warn(errors.Join(podruns.System.Prepare(), podruns.System.Restore(allocationDir, name)))
	run, err := podruns.System.Read(name)
	if err != nil {
		return p, err
	}
	run.Allocation = allocationDir
	first := run.Started.IsZero()
	if want.Rule.Once && podlogs.System.Started(want.Log) {
		if first { // an older runtime has lost the record in a reboot
			run.Start("", 0, time.Now())
			run.End("", time.Now())
		}
		return p, writeRecord(name, run, want, "")
	}
	if podruns.System.StartsBlocked(name) {
		return p, writeRecord(name, run, want, "")
	}
	agentDecides := (first || run.Rebooted) && len(want.Rule.After) > 0 || !first && len(want.Rule.Final) > 0
	waitingID := ""
	if agentDecides {
		waitingID = c.id
	}
	if err := writeRecord(name, run, want, waitingID); err != nil {
		return p, err
	}
	begun := time.Now()
	if agentDecides {
		if ok, err := podruns.System.Await(name, c.id, maxWait); !ok || err != nil {
			return p, err
		}
	}
	left := time.Until(run.Next)
	if left > maxWait-time.Since(begun) {
		return permission{at: run.Next}, nil
	}
	time.Sleep(left)
	return permission{start: !podruns.System.StartsBlocked(name)}, nil
}

// writeRecord saves a container's record for the agent, before the container starts. If the start needs the agent's
// permission, pass the container's Docker ID as waitingID. Otherwise pass "".
func writeRecord(name string, run podruns.Run, want *runtimespec.Container, waitingID string) error {
	run.Log, run.Rule, run.Lifecycle, run.WaitingID, run.Sleeper = want.Log, *want.Rule, want.Lifecycle, waitingID, ""
	run.MeasureDisk = want.MeasureDisk
	return podruns.System.Write(name, run)
}

// taskDir returns the directory of the Nomad task. It derives the path from Nomad's mount of /local.
func taskDir(mounts []mount) string {
	for _, m := range mounts {
		if m.Destination == "/local" {
			return filepath.Dir(m.Source)
		}
	}
	return ""
}

// waitCommand is the argument that runs this program as the sleeper process. See [call.createSleeper].
const waitCommand = "wait"

// wait sleeps until a signal arrives or a deadline passes, and then exits the process. The deadline is in Unix
// milliseconds, or empty for none.
func wait(until string) {
	signals := make(chan os.Signal, 1)
	// An image can name any stop signal. Go uses SIGURG itself.
	for s := syscall.Signal(1); s <= 64; s++ {
		if s != syscall.SIGURG {
			signal.Notify(signals, s)
		}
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
