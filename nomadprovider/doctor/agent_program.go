package doctor

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/agentexec"
)

// runAgent returns the output of the agent's program for one argument. The running agent is not involved.
func (d *Doctor) runAgent(ctx context.Context, agent *api.Allocation, argument string) ([]byte, error) {
	ctx, stop := context.WithTimeout(ctx, callTimeout)
	defer stop()
	out, err := agentexec.Run(ctx, d.Config.Nomad, agent, argument)
	if errors.Is(err, agentexec.ErrTooOld) {
		err = fmt.Errorf("%w for this check", err)
	}
	return out, err
}
