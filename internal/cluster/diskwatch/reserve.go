package diskwatch

import (
	"context"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// sendReserve tells the agent the threshold of disk pressure, unless it has it. Its images then stop short of it.
func (w *Watch) sendReserve(ctx context.Context, disks agentapi.Disks) {
	if disks.Reserve == nil {
		return
	}
	for _, fs := range disks.FileSystems {
		want := w.Fleet.Reserve(fs)
		if !fs.EmptyDirs || want == *disks.Reserve {
			continue
		}
		if err := w.Agents.SetReserve(ctx, w.Client, want); err != nil { // the next check repeats it
			w.Log.Warn("sending the disk reserve to a client failed", "client", w.Client, "error", err)
		}
	}
}
