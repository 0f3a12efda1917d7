package nomadclients

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// Nomad has neither an event nor a blocking query for the configuration of its scheduler.
const preemptionInterval, preemptionTimeout = 5 * time.Second, 2 * time.Second

// Preempts reports whether Nomad preempts for service or batch jobs, which are the types that pods have.
func Preempts(ctx context.Context, nomad *api.Client) (bool, error) {
	answer, _, err := nomad.Operator().SchedulerGetConfiguration((&api.QueryOptions{}).WithContext(ctx))
	if err != nil {
		return false, fmt.Errorf("read Nomad's scheduler configuration: %w", err)
	}
	c := answer.SchedulerConfig
	return c == nil || c.PreemptionConfig.ServiceSchedulerEnabled || c.PreemptionConfig.BatchSchedulerEnabled, nil
}

// Preemption follows the answer of [Preempts].
type Preemption struct {
	Clients *Clients
	off     atomic.Bool
}

// Possible returns the last answer, or true if there has been none.
func (p *Preemption) Possible() bool { return !p.off.Load() }

// Read asks Nomad once. doctor reports a token that may not.
func (p *Preemption) Read(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, preemptionTimeout)
	defer cancel()
	if on, err := Preempts(ctx, p.Clients.nomad); err != nil {
		p.Clients.log.Debug("reading Nomad's preemption failed, retrying", "error", err)
	} else {
		p.off.Store(!on)
	}
}

// Run repeats [Preemption.Read] until ctx ends.
func (p *Preemption) Run(ctx context.Context) {
	for timeutil.Sleep(ctx, preemptionInterval) {
		p.Read(ctx)
	}
}
