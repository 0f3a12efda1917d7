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

// doubtfulReads is for how many reads a new [Doubt] only makes an instance [Unknown]. During an update in place, the
// job, the registry and the client disagree for a moment.
const doubtfulReads = 3

// reader reads one service again and again.
type reader struct {
	nomad   *api.Client
	servers gate
	checks  *checks
	service nomadimport.Service

	// running has the registered allocations that run and must keep running. A registration does not prove that: it
	// comes before the tasks, and can outlive them.
	running map[allocation]revision
	// blocks has the blocks of these allocations that can register the service.
	blocks map[revision][]*block
	// seen is what was known when running was read: answer.changes for the ID of each registration.
	seen map[string]int
	// skips is how many more reads can rely on running, unless that changes.
	skips int
	// doubts counts for the ID of a registration the reads in a row that had a doubt.
	doubts map[string]int
}

// revision identifies the definition of a group. A purged job begins with version 0 again, so it includes the
// evaluation that has placed or updated an allocation.
type revision struct {
	groupVersion
	evaluation string
}

type groupVersion struct {
	job, group string
	version    uint64
}

// allocation identifies the allocation of an instance.
type allocation struct{ id, namespace, job, client string }

func allocationOf(r *api.ServiceRegistration) allocation {
	return allocation{r.AllocID, r.Namespace, r.JobID, r.NodeID}
}

func (r *reader) read(ctx context.Context, owner string) (State, error) {
	// A client reports no checks before an allocation runs, and none once it stops. So an answer counts only if the
	// allocation has run both before and after it. This order also keeps the blocks at least as new as the results.
	answers := r.checks.answers(r.running)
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
	registered, seen := map[allocation][]*api.ServiceRegistration{}, map[string]int{}
	for _, reg := range registrations {
		a := allocationOf(reg)
		registered[a], seen[reg.ID] = append(registered[a], reg), answers[a].changes
	}
	if r.skips--; r.skips < 0 || !maps.Equal(seen, r.seen) {
		if err := r.readAllocations(ctx, owner, registered); err != nil {
			return State{}, err
		}
		r.seen = seen
	}
	verdicts := r.judge(registered, answers)
	for _, reg := range registrations {
		v := verdicts[reg.ID]
		state.Instances = append(state.Instances, Instance{
			Job: reg.JobID, Allocation: reg.AllocID, Address: reg.Address, Port: reg.Port, Tags: reg.Tags,
			Health: v.health, Doubt: v.doubt,
		})
	}
	return state, nil
}

// judge returns the verdict for the ID of each registration.
func (r *reader) judge(registered map[allocation][]*api.ServiceRegistration,
	answers map[allocation]answer) map[string]verdict {
	verdicts, doubts := map[string]verdict{}, map[string]int{}
	for a, registrations := range registered {
		rev, runs := r.running[a]
		if runs && answers[a].changes > 0 {
			maps.Copy(verdicts, join(registrations, r.blocks[rev], answers[a].results))
			continue
		}
		health := Unhealthy
		if runs {
			health = Unknown
		}
		for _, reg := range registrations {
			verdicts[reg.ID] = verdict{health: health}
		}
	}
	for id, v := range verdicts {
		if v.doubt == NoDoubt {
			continue
		}
		if doubts[id] = r.doubts[id] + 1; doubts[id] <= doubtfulReads {
			verdicts[id] = verdict{health: Unknown}
		}
	}
	r.doubts = doubts
	return verdicts
}

// readAllocations finds out which of the registered allocations run, and what they declare.
func (r *reader) readAllocations(ctx context.Context, owner string,
	registered map[allocation][]*api.ServiceRegistration) error {
	jobs, running, skips := map[string]bool{}, map[allocation]revision{}, quietReads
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
			case registered[a] == nil || s.DesiredStatus != api.AllocDesiredStatusRun:
			case s.ClientStatus == api.AllocClientStatusRunning:
				running[a] = revision{groupVersion{s.JobID, s.TaskGroup, s.JobVersion}, s.EvalID}
			case s.ClientStatus == api.AllocClientStatusPending:
				skips = 0
			}
		}
	}
	if err := r.readRevisions(ctx, owner, running); err != nil {
		return err
	}
	r.skips = skips
	r.setRunning(running)
	return nil
}

// readRevisions gets the blocks of new revisions, with one request for each version of a group.
func (r *reader) readRevisions(ctx context.Context, owner string, running map[allocation]revision) error {
	blocks, read := map[revision][]*block{}, map[groupVersion][]*block{}
	for a, rev := range running {
		list, known := r.blocks[rev]
		if !known {
			list, known = read[rev.groupVersion]
		}
		if !known {
			err := r.servers.pass(ctx, owner, r.service.Namespace, func(q *api.QueryOptions) (err error) {
				list, err = readBlocks(r.nomad, a.id, r.service.Name, q)
				return err
			})
			if err != nil {
				return fmt.Errorf("allocation %s of job %q: %w", a.id, a.job, err)
			}
			read[rev.groupVersion] = list
		}
		blocks[rev] = list
	}
	r.blocks = blocks
	return nil
}

func (r *reader) setRunning(running map[allocation]revision) {
	r.checks.replace(r.running, running)
	r.running = running
}
