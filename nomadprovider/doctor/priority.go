package doctor

import (
	"context"
	"fmt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// priorities checks who evicts whom through Nomad's preemption.
func (d *Doctor) priorities(ctx context.Context, r *report.Report) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	preempts, err := nomadclients.Preempts(ctx, d.Nomad)
	found, turnOff := "Nomad preempts for service or batch jobs", "turn that preemption off"
	if err != nil {
		preempts, found, turnOff = true, "Nomad may preempt: "+err.Error(), "give the token operator read"
	}
	for _, n := range d.Config.VirtualNodes {
		c := report.Check{Where: "node " + n.Name, What: "nomadPriority", Result: report.Warn, Found: found}
		switch priority := n.JobPriority(preempts); {
		case !preempts:
			c.Result, c.Found = report.OK, "Nomad does not preempt for pods"
		case priority == 0:
			c.Found = "is not set, and " + found
			c.Breaks = "whoever creates a pod can evict your Nomad jobs, and other pods in spite of their budgets"
			c.Remedy = "set nomadPriority: safe (docs/scale/priority.md), or " + turnOff
		case n.HasSafePriority():
			c.Breaks = fmt.Sprintf("new pods have the priority %d, so on full clients, Nomad jobs from %d on evict them",
				priority, priority+config.PreemptionGap)
			c.Remedy = "set nomadPriority to a number (docs/scale/priority.md), or " + turnOff
		case priority <= config.PreemptionGap:
			c.Result, c.Found = report.OK, fmt.Sprintf("%d: pods evict no Nomad job", priority)
		default:
			c.Result = report.OK
			c.Found = fmt.Sprintf("%d: pods may evict Nomad jobs up to %d", priority, priority-config.PreemptionGap)
		}
		r.Add(c)
	}
}
