package pods

import (
	"context"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
)

// reserveAgents has a request that the released interface [Agents] lacks.
type reserveAgents interface {
	SetReserve(ctx context.Context, client string, reserve agentapi.Amount) error
}

var _ reserveAgents = (*agents.Agents)(nil)

// sendReserve tells the agent the threshold of disk pressure, unless it has it. Its images then stop short of it.
func (w *diskWatch) sendReserve(ctx context.Context, disks agentapi.Disks) {
	agents, ok := w.Agents.(reserveAgents)
	if !ok || disks.Reserve == nil {
		return
	}
	for _, fs := range disks.FileSystems {
		want := agentapi.Amount{
			Bytes: w.Fleet.DiskPressure.Bytes(fs.Bytes.Total), Inodes: w.Fleet.DiskPressure.Inodes(fs.Inodes.Total),
		}
		if !fs.EmptyDirs || want == *disks.Reserve {
			continue
		}
		if err := agents.SetReserve(ctx, w.client, want); err != nil { // the next check repeats it
			w.Log.Warn("sending the disk reserve to a client failed", "client", w.client, "error", err)
		}
	}
}
