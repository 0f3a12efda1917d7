package agent

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// dockerIDLength tells the ID of a container from that of a VM.
const dockerIDLength = 64

// adoptClaims locks the claims and GPUs of the running containers, because an older runtime may have started them
// without a lock. If Docker does not answer, it continues in the background.
func (r *runs) adoptClaims(ctx context.Context) {
	allocations := map[string]string{} // by Docker ID
	r.mu.Lock()
	for _, c := range r.containers {
		if c.Running() && len(c.ID) == dockerIDLength {
			allocations[c.ID] = c.Allocation
		}
	}
	r.mu.Unlock()
	round := func() {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		for id, allocation := range allocations {
			if err := r.adoptClaimsOf(ctx, id, allocation); err == nil || errdefs.IsNotFound(err) {
				delete(allocations, id)
			} else {
				r.Log.Warn("locking the claims of a container failed, retrying", "container", id, "error", err)
			}
		}
	}
	round()
	go func() {
		for len(allocations) > 0 && timeutil.Sleep(ctx, 10*time.Second) {
			round()
		}
	}()
}

func (r *runs) adoptClaimsOf(ctx context.Context, id, allocation string) error {
	found, err := r.Docker.ContainerInspect(ctx, id, client.ContainerInspectOptions{})
	c := found.Container
	if err != nil || c.Config == nil || c.State == nil {
		return err
	}
	var want runtimespec.Container
	for _, v := range c.Config.Env {
		if text, ok := strings.CutPrefix(v, runtimespec.Variable+"="); ok {
			_ = json.Unmarshal([]byte(text), &want) // the runtime has accepted it
			break
		}
	}
	var binds []claimlock.Claim
	for _, m := range c.Mounts {
		binds = append(binds, claimlock.Claim{Dir: m.Source, ReadOnly: !m.RW})
	}
	holder := claimlock.Container(&want, allocation, binds, c.Config.Env)
	holder.PID = c.State.Pid
	return errors.Join(claimlock.System.Adopt(holder), adoptGPUs(holder, id, c.Name, &want, c.Config.Env))
}
