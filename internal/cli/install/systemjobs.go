package install

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/progress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// settleTime is how long a job waits for allocations that are stopping. Nomad counts them until they have ended.
const settleTime = time.Minute

const makeRoom = "Move jobs off these clients, or add --allow-preemption to let Nomad evict them."

// systemJobs are our jobs on the clients. On a full client, Nomad preempts other jobs for them.
type systemJobs struct {
	nomad *api.Client
	// oversubscribed is true if Nomad honours memory_max by the time the jobs are registered.
	oversubscribed bool
	mayPreempt     bool
	all            []systemJob
}

type systemJob struct {
	*api.Job
	pools []string
	// changed is false if Nomad has the job as it is.
	changed bool
}

func (j systemJob) size() size {
	group := j.TaskGroups[0]
	s := size{diskMB: int64(*api.DefaultEphemeralDisk().SizeMB)}
	for _, task := range group.Tasks {
		s = s.plus(size{mhz: int64(*task.Resources.CPU), memoryMB: int64(*task.Resources.MemoryMB)})
	}
	return s
}

// plan adds the step that registers a job, if it has changed.
func (s *systemJobs) plan(ctx context.Context, p *Plan, j systemJob, reason string) {
	if s.all = append(s.all, j); j.changed {
		p.add("run Nomad job "+*j.ID, reason+"\nIt reserves "+j.size().String()+".", func() error { return s.run(ctx, j) })
	}
}

// run registers a job when it fits, and waits until Nomad has scheduled it. The next job then sees its allocations.
func (s *systemJobs) run(ctx context.Context, j systemJob) error {
	for end := time.Now().Add(settleTime); !s.mayPreempt; timeutil.Sleep(ctx, time.Second) {
		clients, err := readRooms(ctx, s.nomad)
		if err != nil {
			return err
		}
		full := shortages(clients, []systemJob{j}, clientRoom.takesJobs)
		if len(full) == 0 {
			break
		}
		progress.Waiting(ctx, some(full))
		if time.Now().After(end) {
			return fmt.Errorf("the room is gone:\n    %s\n%s", strings.Join(full, "\n    "), makeRoom)
		}
	}
	progress.Waiting(ctx, "Nomad has not scheduled the job yet")
	done, _, err := s.nomad.Jobs().Register(j.Job, write(ctx, *j.Namespace))
	for end := time.Now().Add(settleTime); err == nil; timeutil.Sleep(ctx, 100*time.Millisecond) {
		var eval *api.Evaluation
		eval, _, err = s.nomad.Evaluations().Info(done.EvalID, query(ctx, *j.Namespace))
		if err != nil || eval.Status != api.EvalStatusPending {
			break
		}
		if time.Now().After(end) {
			return fmt.Errorf("it is not scheduled yet: run nomad eval status -namespace %s %s", *j.Namespace, eval.ID)
		}
	}
	return err
}

// check returns the note with the sum of the jobs. refusal is not empty if they would evict others without permission.
func (s *systemJobs) check(ctx context.Context, nodes []config.VirtualNode) (n note, refusal string, err error) {
	var sum size
	var changed []systemJob
	for _, j := range s.all {
		if sum = sum.plus(j.size()); j.changed {
			changed = append(changed, j)
		}
	}
	clients, err := readRooms(ctx, s.nomad)
	if err != nil {
		return n, "", err
	}
	n = note{title: "Room on the clients", lines: []string{"Our jobs reserve " + sum.String() + " on each client."}}
	later := func(c clientRoom) bool { return !c.takesJobs() && (c.hasRuntime || slices.ContainsFunc(nodes, c.isIn)) }
	if full := shortages(clients, s.all, later); len(full) > 0 {
		n.lines = append(append(n.lines, "Make room on these clients before they are eligible and have the runtime:"), full...)
	}
	switch full := shortages(clients, changed, clientRoom.takesJobs); {
	case len(full) == 0:
	case s.mayPreempt:
		n.lines = append(append(n.lines, "Nomad can evict other jobs and pods on these clients:"), full...)
	default:
		refusal = "Nomad would evict other jobs to make room for ours:\n    " + strings.Join(full, "\n    ") + "\n" + makeRoom
	}
	n.needsAction = len(n.lines) > 1
	return n, refusal, nil
}

// checkLateClients fails if our jobs would evict others on a client that may be about to report the runtime.
func (s *systemJobs) checkLateClients(ctx context.Context, nodes []config.VirtualNode) error {
	clients, err := readRooms(ctx, s.nomad)
	late := func(c clientRoom) bool { return !c.hasRuntime && slices.ContainsFunc(nodes, c.isIn) }
	if full := shortages(clients, s.all, late); len(full) > 0 && !s.mayPreempt {
		return fmt.Errorf("a full client does not report the package: %s", some(full))
	}
	return err
}

// shortages has a line for each selected client on which the jobs do not fit.
func shortages(clients []clientRoom, jobs []systemJob, selected func(clientRoom) bool) (lines []string) {
	for _, c := range clients {
		var need size
		placed := false
		for _, j := range jobs {
			if slices.Contains(j.pools, api.NodePoolAll) || slices.Contains(j.pools, c.NodePool) {
				// A job that shrinks frees nothing for the others: a waiting job can take that room first.
				need, placed = need.plus(j.size().above(c.byJob[jobKey{*j.Namespace, *j.ID}])), true
			}
		}
		if lack := c.lacks(need); placed && selected(c) && lack != (size{}) {
			lines = append(lines, fmt.Sprintf("Client %s lacks %s: nomad node status %.8s", c.Name, lack, c.ID))
		}
	}
	slices.Sort(lines)
	return lines
}
