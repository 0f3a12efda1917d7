package podruntime

import (
	"errors"
	"path/filepath"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// claimRetry is how long a container waits before it tries again to get a claim that another pod has.
const claimRetry = 10 * time.Second

// lockClaims locks the container's claims until containerd deletes the bundle. If another pod has one of them, or if
// one is unusable, lockClaims withdraws the permission to start.
func (c *call) lockClaims(p *permission, want *runtimespec.Container, process object, mounts []mount) error {
	canWait := !want.Once && want.Rule != nil // otherwise, Nomad would not restart a sleeper
	if err := unusableClaim(want, p.inputs, mounts); err != nil && canWait {
		*p = permission{at: time.Now().Add(claimRetry), busyClaim: err.Error()}
		return nil
	}
	var binds []claimlock.Claim
	for _, m := range mounts {
		if m.Type == "bind" {
			binds = append(binds, claimlock.Claim{Dir: m.Source, ReadOnly: m.readOnly()})
		}
	}
	var env []string
	if err := process.get("env", &env); err != nil {
		return err
	}
	holder := claimlock.Container(want, filepath.Dir(taskDir(mounts)), binds, env)
	holder.Bundle = c.bundle
	_, err := claimlock.System.Acquire(holder)
	if !errors.Is(err, claimlock.ErrBusy) || !canWait {
		return err
	}
	*p = permission{at: time.Now().Add(claimRetry), busyClaim: err.Error()}
	return nil
}

// recordBusyClaim tells the agent why a container waits, or that this reason is gone.
func recordBusyClaim(name, reason string) error {
	if name == "" {
		return nil
	}
	run, err := podruns.System.Read(name)
	if err != nil || run.BusyClaim == "" && reason == "" {
		return err
	}
	if run.BusyClaim = reason; reason != "" {
		run.WaitingID = "" // or the agent would end the sleeper at once
	}
	return podruns.System.Write(name, run)
}
