package agent

import (
	"context"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/fence"
)

// raiseFence keeps an untrusted VM from this client. For a pod with its own kernel, the keeper does that.
func (c *vmConfig) raiseFence(ctx context.Context, a *Agent, allocation string) error {
	if c.Fence == nil {
		return nil
	}
	network, err := a.network(ctx, pod{allocation, c.Host})
	if err != nil {
		return err
	}
	defer network.Close()
	return fence.Raise(network, *c.Fence)
}
