package doctor

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// runningAgents returns the running allocations of nomad-kubelet's agent, by the ID of their client.
func (d *Doctor) runningAgents(ctx context.Context, r *report.Report) map[string]*api.Allocation {
	q, stop := query(ctx, agentapi.Namespace)
	defer stop()
	allocs, _, err := d.Nomad.Jobs().Allocations(agentapi.Job, false, q)
	if err != nil {
		r.Add(report.Check{Where: "clients", What: checkSystem, Result: report.Unknown,
			Found: "cannot list nomad-kubelet's agents: " + err.Error(), Remedy: applyPolicy})
	}
	agents := map[string]*api.Allocation{}
	for _, a := range allocs {
		if a.ClientStatus == api.AllocClientStatusRunning {
			agents[a.NodeID] = &api.Allocation{ID: a.ID, NodeID: a.NodeID, Namespace: agentapi.Namespace}
		}
	}
	return agents
}

// checkHost reports the problems that the agent finds on its client. client-setup warns about the same ones.
func (d *Doctor) checkHost(ctx context.Context, r *report.Report, client poolClient, agent *api.Allocation) {
	where := "client " + client.node.Name
	problems, err := d.hostProblems(ctx, agent)
	hasTap := func(r translate.Runtime) bool { return r.Config[translate.ConfigNetwork] == translate.VMNetworkTap }
	if !slices.ContainsFunc(slices.Collect(maps.Values(client.vn.Runtimes)), hasTap) {
		problems = slices.DeleteFunc(problems, func(c report.Check) bool { return c.What == hostcheck.TapCheck })
	}
	switch {
	case err != nil:
		r.Add(report.Check{Where: where, What: checkSystem, Result: report.Unknown, Found: err.Error(),
			Remedy: "run on the client, to see its problems: nomad-kubelet client-setup (docs/install/clients.md)"})
	case len(problems) == 0:
		r.OK(where, checkSystem, "kernel, inotify, process IDs, SELinux, firewalld and Docker's settings")
	}
	for _, c := range problems {
		// An old kernel is already in the report, because Nomad knows its version.
		if c.Where = where; !slices.Contains(r.Checks, c) {
			r.Add(c)
		}
	}
}

func (d *Doctor) hostProblems(ctx context.Context, agent *api.Allocation) ([]report.Check, error) {
	out, err := d.runAgent(ctx, agent, "check")
	if err != nil {
		return nil, err
	}
	var r report.Report
	err = json.Unmarshal(out, &r)
	return r.Checks, err
}
