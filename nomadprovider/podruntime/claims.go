package podruntime

import (
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// lockClaims locks the container's claims for as long as it can reach them. It fails if another pod has one of them.
func (c *call) lockClaims(want *runtimespec.Container, process object, mounts []mount) error {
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
	releasable := c.isolation.holdClaims(&holder)
	unlock, err := claimlock.System.Acquire(holder)
	if releasable {
		c.unlockClaims = unlock
	}
	return err
}
