package install

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/agentexec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// releaseLogs deletes the logs that the leader has not released before its end. A client that does not answer keeps
// them, and must not stop the uninstallation.
func (c *Clusters) releaseLogs(ctx context.Context, cluster string) error {
	agents, _, err := c.Nomad.Jobs().Allocations(agentapi.Job, false, query(ctx, agentapi.Namespace))
	if err != nil {
		return err
	}
	clients, _, err := c.Nomad.Nodes().List(query(ctx, ""))
	ready := map[string]bool{} // the allocation of a system job stays "running" on a disconnected client
	for _, n := range clients {
		ready[n.ID] = n.Status == api.NodeStatusReady
	}
	var g errgroup.Group
	g.SetLimit(10)
	for _, a := range agents {
		if a.ClientStatus != api.AllocClientStatusRunning || !ready[a.NodeID] {
			continue
		}
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			agent := &api.Allocation{ID: a.ID, NodeID: a.NodeID}
			_, err := agentexec.Run(ctx, config.Nomad{}, agent, keptlogs.ReleaseCommand, cluster)
			if err != nil && !errors.Is(err, agentexec.ErrTooOld) { // such an agent keeps none
				printable.Fprintf(os.Stderr, "Warning: client %s may keep logs in /var/log/pods: %v\n", a.NodeName, err)
			}
			return nil
		})
	}
	return errors.Join(err, g.Wait())
}
