package agent

import (
	"context"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// followCores finds the cores that Nomad has not reserved, before any pod can start. The result keeps pods on them.
func (a *Agent) followCores(ctx context.Context) func() error {
	cores := podcgroup.CoresOf(a.Allocations)
	candidates := assume.SharedCores(os.Getenv("NOMAD_PARENT_CGROUP"), os.Getenv("NOMAD_ALLOC_ID"), os.Getenv("NOMAD_TASK_NAME"))
	_ = cores.Find(candidates) // Follow reports the error
	return func() error {
		cores.Follow(ctx, candidates, func(err error) { a.Log.Warn("keeping pods off reserved cores failed", "error", err) })
		return nil
	}
}
