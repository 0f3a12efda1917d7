package nomadwatch

import (
	"context"
	"fmt"
	"maps"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
)

// quietReads is how many reads in a row can do without the allocations, whose lists are large.
const quietReads = 4

// reader reads one service again and again.
type reader struct {
	nomad   *api.Client
	servers gate
	checks  *checks
	service nomadimport.Service

	// running has the registered allocations that run and must keep running. A registration does not prove that: it
	// comes before the tasks, and can outlive them.
	running map[allocation]bool
	// registered and health are what was known when running was read.
	registered map[allocation]bool
	health     map[allocation]Health
	// skips is how many more reads can rely on running, unless those two change.
	skips int
}

// allocation identifies the allocation of an instance.
type allocation struct{ id, namespace, job, client string }

func allocationOf(r *api.ServiceRegistration) allocation {
	return allocation{r.AllocID, r.Namespace, r.JobID, r.NodeID}
}

func (r *reader) read(ctx context.Context, owner string) (State, error) {
	// A client reports no checks before an allocation runs, and none once it stops. That looks like a service without
	// checks. So a result counts only if the allocation has run both before and after it.
	health := r.checks.health(r.running, r.service.Name)
	var registrations []*api.ServiceRegistration
	err := r.servers.pass(ctx, owner, r.service.Namespace, func(q *api.QueryOptions) (err error) {
		q.PerPage = MaxInstances + 1
		registrations, _, err = r.nomad.Services().Get(r.service.Name, q)
		return err
	})
	if err != nil {
		return State{}, err
	}
	state := State{Answered: true, Truncated: len(registrations) > MaxInstances}
	registrations = registrations[:min(len(registrations), MaxInstances)]
	registered := map[allocation]bool{}
	for _, reg := range registrations {
		registered[allocationOf(reg)] = true
	}
	if r.skips--; r.skips < 0 || !maps.Equal(registered, r.registered) || !maps.Equal(health, r.health) {
		if err := r.readAllocations(ctx, owner, registered); err != nil {
			return State{}, err
		}
		r.registered, r.health = registered, health
	}
	for _, reg := range registrations {
		h, asked := health[allocationOf(reg)]
		if !r.running[allocationOf(reg)] {
			h = Unhealthy
		} else if !asked {
			h = Unknown
		}
		state.Instances = append(state.Instances, Instance{reg.AllocID, reg.Address, reg.Port, reg.Tags, h})
	}
	return state, nil
}

// readAllocations finds out which of the registered allocations run.
func (r *reader) readAllocations(ctx context.Context, owner string, registered map[allocation]bool) error {
	jobs, running, skips := map[string]bool{}, map[allocation]bool{}, quietReads
	for a := range registered {
		jobs[a.job] = true
	}
	for job := range jobs {
		var stubs []*api.AllocationListStub
		err := r.servers.pass(ctx, owner, r.service.Namespace, func(q *api.QueryOptions) (err error) {
			stubs, _, err = r.nomad.Jobs().Allocations(job, true, q)
			return err
		})
		if err != nil {
			return fmt.Errorf("allocations of job %q: %w", job, err)
		}
		for _, s := range stubs {
			switch a := (allocation{s.ID, s.Namespace, s.JobID, s.NodeID}); {
			case !registered[a] || s.DesiredStatus != api.AllocDesiredStatusRun:
			case s.ClientStatus == api.AllocClientStatusRunning:
				running[a] = true
			case s.ClientStatus == api.AllocClientStatusPending:
				skips = 0
			}
		}
	}
	r.skips = skips
	r.setRunning(running)
	return nil
}

func (r *reader) setRunning(running map[allocation]bool) {
	r.checks.replace(r.running, running)
	r.running = running
}
