package podruntime

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// If Docker's start of a container fails, Nomad may give up, and stop the other containers of the pod. A kubelet tries
// again. So after an error, the runtime starts a sleeper with a deadline, and puts the error into the record.

const (
	// refusalRetry is the time until the next attempt, as on a kubelet (backOffPeriod in pkg/kubelet/kubelet.go).
	refusalRetry = 10 * time.Second
	// refusalBytes bounds the error in the record. It can quote the pod's spec, and names in its image and volumes.
	refusalBytes = 2000
)

// canWait reports whether a sleeper can take the place of a container after an error. Otherwise the start fails, and
// nobody needs Nomad to repeat it:
//   - Nomad never restarts a task with [runtimespec.Container.Once]. nomad-kubelet replaces its job.
//   - A pod that has lost its network for good must end. nomad-kubelet learns that from Nomad's event.
//   - Only jobs that are not those of pods lack a rule, and so a record.
func canWait(want *runtimespec.Container, err error) bool {
	return want.Rule != nil && !want.Once && !errors.Is(err, errNoNetwork)
}

// refuse records why a container does not start, and undoes what its sleeper must not inherit from the attempt.
func (c *call) refuse(name, allocationDir string, want *runtimespec.Container, reason error) error {
	if c.unlockClaims != nil {
		c.unlockClaims()
	}
	if c.unlockGPUs != nil {
		c.unlockGPUs()
	}
	run, err := podruns.System.Read(name)
	if err != nil {
		return err
	}
	text := reason.Error()
	run.Allocation, run.BusyClaim = allocationDir, strings.ToValidUTF8(text[:min(len(text), refusalBytes)], "?")
	return errors.Join(
		writeRecord(name, run, want, ""),                // with a waiting ID, the agent would end the sleeper at once
		os.RemoveAll(filepath.Join(c.bundle, specFile)), // it can be a link into the pod's memory, which can be full
	)
}

// forgetRefusal tells the agent that a container now waits for another reason.
func forgetRefusal(name string) error {
	if name == "" {
		return nil
	}
	run, err := podruns.System.Read(name)
	if err != nil || run.BusyClaim == "" {
		return err
	}
	run.BusyClaim = ""
	return podruns.System.Write(name, run)
}
