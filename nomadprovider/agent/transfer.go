package agent

import (
	"maps"
	"net/http"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/transfer"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

func (a *Agent) newTransfers() *transfer.Server {
	disk := func(at string) (agentapi.FileSystem, error) {
		on, err := fileSystems(at)
		if err != nil {
			return agentapi.FileSystem{}, err
		}
		return on[0], nil
	}
	return &transfer.Server{
		Store: a.store(), Locks: claimlock.System, Disk: disk, VM: a.vmOn, Try: vmTrials{a}.try, Log: a.Log,
	}
}

// vmOn returns the running VM that writes to the directory of a volume, or nil.
func (a *Agent) vmOn(volume string) transfer.VM {
	a.vms.mu.Lock()
	all := slices.Collect(maps.Values(a.vms.byAllocation))
	a.vms.mu.Unlock()
	for _, m := range all {
		if m.Writes(volume) {
			return m
		}
	}
	return nil
}

// unlessCopied refuses a request about a volume that is being copied. The copy would have the old size.
func unlessCopied(transfers *transfer.Server, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := transfers.CheckIdle(r.URL.Query().Get(agentapi.VolumeParam)); err != nil {
			http.Error(w, err.Error(), http.StatusLocked)
			return
		}
		next(w, r)
	}
}
