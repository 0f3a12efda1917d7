package prove

import (
	"context"
	"fmt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// probeSharedCores reserves no core, because that would slow down the other probes.
func probeSharedCores(ctx context.Context, t *trial) error {
	j := t.job(container(`trap exit TERM; while :; do
		echo "/$NOMAD_PARENT_CGROUP" $(grep Cpus_allowed_list /proc/1/status) >/alloc/cores; sleep 1; done`))
	if err := j.start(ctx); err != nil {
		return err
	}
	return await(ctx, func() error {
		words := j.words("cores")
		if len(words) != 3 {
			return fmt.Errorf("want the cores of a container, got %q", words)
		}
		cgroups := assume.SharedCores(words[0][1:], j.alloc.ID, mainTask)
		if _, shared := podcgroup.FindShared(cgroups); shared.String() != words[2] {
			return fmt.Errorf("want the cores %s of a container in the first of the cgroups %v, got %q", words[2], cgroups, shared)
		}
		return nil
	})
}
