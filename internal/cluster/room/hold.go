package room

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Nomad cannot pass room from one job to another: when an allocation ends, all waiting jobs race for it. So a hold does
// not reserve the room itself. It reserves the client's free disk space, except for what the heirs need. A pod needs
// 10 MB, and a Nomad job 300 MB by default. So only the heir fits, and it starts while the hold is still there.

const (
	// holdLife is how long the job of a hold lasts. Nomad adds up to a quarter. It is replaced after holdRenewal.
	holdLife, holdRenewal = 24 * time.Second, 15 * time.Second
	// slackMB is how much more disk space may be free before the job is replaced.
	slackMB = 64
)

// hold is the state of a client's job.
type hold struct {
	// used is true while the client has handovers, or the job must be purged.
	used bool
	// job is the last one that was registered, or nil.
	job *api.Job
	at  time.Time
}

// holder writes the jobs of holds.
type holder struct {
	nomad   *api.Client
	cluster string
	usage   *nomadclients.Usage
	log     hclog.Logger
}

// job returns a job that starts nothing, and ends by itself: its image does not exist, and Nomad tries it only twice.
// Nomad 1.6 counts no CPU and memory for a poststart task, so the job also fits on a client that is exactly full.
func (r holder) job(c nomadclients.ClientInfo, n *translate.NodeProfile, diskMB int64) *api.Job {
	task := smallTask(translate.DriverDocker, jobsize.Size{})
	task.Config = map[string]any{"image": inputs.Placeholder + "-hold", "image_pull_timeout": "2s", "auth_soft_fail": true}
	if !slices.Contains(c.Drivers, translate.DriverDocker) {
		task.Driver, task.Config = translate.DriverMock, map[string]any{"run_for": holdLife.String()}
	}
	task.Lifecycle = &api.TaskLifecycle{Hook: api.TaskLifecycleHookPoststart}
	task.RestartPolicy = &api.RestartPolicy{
		Attempts: new(1), Delay: new(holdLife), Interval: new(time.Hour), Mode: new(api.RestartPolicyModeFail),
	}
	// With a new value, Nomad replaces the allocation. A dry run then counts the old one as free.
	task.Env = map[string]string{"SINCE": strconv.FormatInt(time.Now().UnixNano(), 10)}
	job := jobOn(c.ID, nomadclients.HoldPrefix(r.cluster)+c.ID, n.Namespace, n.NodePool, task, diskMB)
	job.UI = &api.JobUIConfig{Description: "Keeps room for a Kubernetes pod for some seconds. Its task never starts."}
	return job
}

// jobWaits reports whether a Nomad job waits for room, as far as the token can see. If in doubt, one does.
func (r holder) jobWaits(ctx context.Context) bool {
	list, _, err := r.nomad.Evaluations().List((&api.QueryOptions{
		Namespace: api.AllNamespacesNamespace, Params: map[string]string{"status": api.EvalStatusBlocked},
	}).WithContext(ctx))
	for _, e := range list {
		for _, failure := range e.FailedTGAllocs {
			if _, _, ofPod := translate.Owner(r.cluster, e.JobID); !ofPod && !nomadclients.IsHold(e.JobID) &&
				failure.NodesExhausted > 0 {
				return true
			}
		}
	}
	return err != nil
}

// fitsTwice reports whether a client has room for a successor beside its predecessor.
func (r holder) fitsTwice(ctx context.Context, c nomadclients.ClientInfo, h *handover) bool {
	need := h.like.need(&h.node)
	job := r.job(c, &h.node, need.DiskMB)
	tasks := job.TaskGroups[0].Tasks
	tasks[0] = smallTask(tasks[0].Driver, need)
	failure, err := plan(ctx, r.nomad, job)
	return err == nil && failure == nil && len(need.Devices) == 0
}

// adjust makes a client's hold fit its handovers. It reports whether there is nothing more to wait for.
func (r holder) adjust(ctx context.Context, k *hold, c nomadclients.ClientInfo, open []handover) (done bool) {
	var err error
	if len(open) > 0 {
		k.used = true
		done, err = r.place(ctx, k, c, open)
	} else if k.job != nil {
		_, _, err = r.nomad.Jobs().Deregister(*k.job.ID, true, (&api.WriteOptions{Namespace: *k.job.Namespace}).WithContext(ctx))
		k.used = err != nil && !connect.NotFound(err) && time.Since(k.at) < 2*holdLife
	} else {
		k.used = false
	}
	if err != nil && ctx.Err() == nil {
		r.log.Warn("keeping room for a pod failed, retrying", "client", c.Name, "error", err)
	}
	return done
}

func (r holder) place(ctx context.Context, k *hold, c nomadclients.ClientInfo, open []handover) (done bool, err error) {
	n := open[0].node
	if k.job != nil {
		n.Namespace = *k.job.Namespace
	}
	// spare is what the heirs need beyond what the leavers still have.
	var held, spare int64
	for _, h := range open {
		spare += cmp.Or(h.heir, h.like).need(&h.node).DiskMB
	}
	for _, a := range r.usage.On(c.ID) {
		switch own := a.Job == nomadclients.HoldPrefix(r.cluster)+c.ID; {
		case own && a.Stopping:
			return false, nil // it still counts
		case own:
			held = a.DiskMB
		case slices.ContainsFunc(open, func(h handover) bool { return slices.Contains(h.leavers, a.Pod) }):
			spare -= a.DiskMB
		}
	}
	if k.job != nil && held != jobsize.OfGroup(k.job.TaskGroups[0]).DiskMB && time.Since(k.at) < time.Second {
		return false, nil // Nomad is about to place it
	}
	fits := func(diskMB int64) bool {
		var failure *api.AllocationMetric
		if err == nil {
			failure, err = plan(ctx, r.nomad, r.job(c, &n, diskMB+max(spare, 0)))
		}
		return err == nil && failure == nil
	}
	if held > 0 && time.Since(k.at) < holdRenewal && fits(held) && !fits(held+slackMB) {
		return err == nil, err
	}
	// Only Nomad knows all jobs.
	most := int64(sort.Search(int(c.DiskMB), func(mb int) bool { return !fits(int64(mb) + 1) }))
	if err != nil || most < minDiskMB {
		return err == nil && held == 0, err // the last hold may have begun to stop
	}
	k.job, k.at = r.job(c, &n, most), time.Now()
	_, _, err = r.nomad.Jobs().Register(k.job, (&api.WriteOptions{Namespace: n.Namespace}).WithContext(ctx))
	return false, err
}
