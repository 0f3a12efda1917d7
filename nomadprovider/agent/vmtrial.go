package agent

import (
	"context"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/transfer"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vm"
)

// vmTrials carries out the orders of the command `vm` that need a VM's pod.
type vmTrials struct{ agent *Agent }

func (all vmTrials) try(ctx context.Context, t transfer.Trial) error {
	m := all.agent.vmIn(t.Allocation)
	if m == nil {
		return errNoVM
	} else if t.Action == volumeapi.Upload {
		return m.uploads.expect(ctx, t)
	}
	return m.Trials.Suspend(ctx, vm.Trial{
		Saved: t.Prepared,
		Pause: func(ctx context.Context) func() { return all.agent.runs.Lifecycle.Pause(ctx, m.name) },
		Reserve: func(device uint64) int64 { // below it, pods would be evicted
			var own unix.Stat_t
			if unix.Stat(all.agent.Allocations, &own) != nil || own.Dev != device {
				return 0
			}
			return t.Reserve.Bytes
		},
	})
}
