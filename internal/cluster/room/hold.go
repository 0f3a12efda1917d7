package room

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/invalidjob"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Nomad cannot pass room from one job to another: when an allocation ends, all waiting jobs race for it. So a hold does
// not reserve the room itself. It reserves the client's free disk space, except for what the heirs need. A pod needs
// 10 MB, and a Nomad job 300 MB by default. So only the heir fits, and it starts while the hold is still there.
//
// A client that gets allocations with more disk than is really free deletes the files of its ended ones. So a hold
// consists of smaller jobs, which the client gets one after the other.

const (
	// holdLife is how long a job of a hold lasts. Nomad adds up to a quarter. It is replaced after holdRenewal.
	holdLife, holdRenewal = 24 * time.Second, 15 * time.Second
	// slackMB is how much more disk space may be free before a job is added.
	slackMB = 64
	// mostPieces limits the jobs of a hold, and piecePatience the wait for each.
	mostPieces, piecePatience = 16, 4 * time.Second
)

// hold is the state of a client's jobs.
type hold struct {
	// used is true while the client has handovers, or a job must be purged.
	used   bool
	pieces []*piece
	// refused is true once Nomad has called a job of this hold invalid.
	refused bool
}

// piece is one job of a hold.
type piece struct {
	id, namespace string
	diskMB        int64
	at            time.Time
}

// holder writes the jobs of holds.
type holder struct {
	nomad   *api.Client
	cluster string
	usage   *nomadclients.Usage
	log     hclog.Logger
	events  record.EventRecorder
}

// HoldJob returns one job of a hold, for dev prove.
func HoldJob(cluster string, c nomadclients.ClientInfo, n *translate.NodeProfile) *api.Job {
	return holder{cluster: cluster}.job(c, n, minDiskMB)
}

// job returns a job that starts nothing, and ends by itself: its image does not exist, and Nomad tries it only twice.
// Servers before 1.9 count no CPU and memory for a poststart task, so the job also fits on a client that is exactly full.
// From 2.0.6 on, they refuse a group without a main task.
func (r holder) job(c nomadclients.ClientInfo, n *translate.NodeProfile, diskMB int64) *api.Job {
	task := smallTask(translate.DriverDocker, jobsize.Size{})
	task.Config = map[string]any{"image": inputs.Placeholder + "-hold", "image_pull_timeout": "2s", "auth_soft_fail": true}
	if !slices.Contains(c.Drivers, translate.DriverDocker) {
		task.Driver, task.Config = translate.DriverMock, map[string]any{"run_for": holdLife.String()}
	}
	if servers := cmp.Or(n.NomadServers, n.Nomad); servers != "" && translate.OlderNomad(servers, "1.9.0") {
		task.Lifecycle = &api.TaskLifecycle{Hook: api.TaskLifecycleHookPoststart}
	}
	task.RestartPolicy = &api.RestartPolicy{
		Attempts: new(1), Delay: new(holdLife), Interval: new(time.Hour), Mode: new(api.RestartPolicyModeFail),
	}
	// With a new value, Nomad replaces the allocation.
	task.Env = map[string]string{"SINCE": strconv.FormatInt(time.Now().UnixNano(), 10)}
	job := jobOn(c.ID, nomadclients.HoldPrefix(r.cluster)+c.ID, n.Namespace, n.NodePool, task, diskMB)
	job.UI = &api.JobUIConfig{Description: "Keeps room for a Kubernetes pod for some seconds. Its task never starts."}
	return job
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
	switch {
	case len(open) > 0 && k.refused:
		done = true
	case len(open) > 0:
		if done, err = r.place(ctx, k, c, open); invalidjob.Is(err) {
			k.refused, done = true, true
			for _, h := range open {
				r.events.Eventf(h.like.Pod, corev1.EventTypeWarning, "FailedHold",
					"Nomad refuses the job that keeps the room on client %s, so another job can take it: %.500v", c.Name, err)
			}
		}
	default:
		k.pieces = slices.DeleteFunc(k.pieces, func(p *piece) bool {
			err = r.purge(ctx, p.namespace, p.id)
			return err == nil || time.Since(p.at) > 2*holdLife
		})
	}
	if k.used = len(open)+len(k.pieces) > 0; err != nil && ctx.Err() == nil {
		r.log.Warn("keeping room for a pod failed", "client", c.Name, "error", err)
	}
	return done
}

func (r holder) purge(ctx context.Context, namespace, id string) error {
	_, _, err := r.nomad.Jobs().Deregister(id, true, (&api.WriteOptions{Namespace: namespace}).WithContext(ctx))
	if connect.NotFound(err) {
		return nil
	}
	return err
}

func (r holder) place(ctx context.Context, k *hold, c nomadclients.ClientInfo, open []handover) (done bool, err error) {
	n, prefix := &open[0].node, nomadclients.HoldPrefix(r.cluster)+c.ID+"-"
	// spare is what the heirs need beyond what the leavers still have.
	var spare int64
	for _, h := range open {
		spare += cmp.Or(h.heir, h.like).need(&h.node).DiskMB
	}
	for _, a := range r.usage.On(c.ID) {
		switch own := strings.HasPrefix(a.Job, prefix); {
		case own && a.Stopping:
			return false, nil // it still counts
		case own && !slices.ContainsFunc(k.pieces, func(p *piece) bool { return p.id == a.Job }):
			return false, r.purge(ctx, n.Namespace, a.Job) // it could end at any time
		case slices.ContainsFunc(open, func(h handover) bool { return slices.Contains(h.leavers, a.Pod) }):
			spare -= a.DiskMB
		}
	}
	excess, err := r.excess(ctx, c, n, max(spare, 0))
	old := func(p *piece) bool { return time.Since(p.at) >= holdRenewal }
	if err != nil || excess == 0 && !slices.ContainsFunc(k.pieces, old) || excess < 0 && len(k.pieces) == 0 {
		return err == nil, err
	}
	largest, err := r.largestPiece(ctx, c.ID)
	if err != nil {
		return false, err
	}
	if excess > largest*int64(mostPieces-len(k.pieces)) {
		return true, errors.New("too little of the client's disk is free")
	}
	for _, p := range slices.Clone(k.pieces) {
		if less := min(max(-excess, 0), p.diskMB-minDiskMB); less > 0 || old(p) {
			p.diskMB, excess = min(p.diskMB-less, largest), excess+less
			if err := r.put(ctx, k, p, c, n); err != nil {
				return false, err
			}
		}
	}
	for ; excess >= minDiskMB && err == nil; excess -= largest {
		p := &piece{id: prefix + strings.ToLower(rand.Text()[:6]), namespace: n.Namespace, diskMB: min(excess, largest)}
		k.pieces = append(k.pieces, p)
		err = r.put(ctx, k, p, c, n)
	}
	return false, err
}

// excess returns how much more disk than spare a client has unreserved, or 0 if that is less than slackMB. It can be
// negative. Only Nomad knows all jobs, so dry runs find it.
func (r holder) excess(ctx context.Context, c nomadclients.ClientInfo, n *translate.NodeProfile, spare int64) (_ int64, err error) {
	fits := func(diskMB int64) bool {
		var failure *api.AllocationMetric
		if err == nil {
			failure, err = plan(ctx, r.nomad, r.job(c, n, diskMB))
		}
		return err == nil && failure == nil
	}
	if !fits(spare+slackMB) && (spare == 0 || fits(spare)) {
		return 0, err
	}
	free := sort.Search(int(c.DiskMB), func(mb int) bool { return !fits(int64(mb) + 1) })
	return int64(free) - spare, err
}

// largestPiece leaves a margin for the allocations that a client gets at the same time, and for what its tasks write.
func (r holder) largestPiece(ctx context.Context, client string) (diskMB int64, err error) {
	var stats struct{ AllocDirStats struct{ Available int64 } }
	q := (&api.QueryOptions{Params: map[string]string{"node_id": client}}).WithContext(ctx)
	if _, err := r.nomad.Raw().Query("/v1/client/stats", &stats, q); err != nil {
		return 0, fmt.Errorf("read the free disk space: %w", err)
	}
	return max(stats.AllocDirStats.Available>>20*3/4, minDiskMB), nil
}

// put registers a piece, and waits until the client has it. Otherwise, it removes the piece.
func (r holder) put(ctx context.Context, k *hold, p *piece, c nomadclients.ClientInfo, n *translate.NodeProfile) error {
	job := r.job(c, n, p.diskMB)
	job.ID, job.Name, job.Namespace, p.at = &p.id, &p.id, &p.namespace, time.Now()
	result, _, err := r.nomad.Jobs().Register(job, (&api.WriteOptions{Namespace: p.namespace}).WithContext(ctx))
	if err == nil {
		err = wait.PollUntilContextTimeout(ctx, 50*time.Millisecond, piecePatience, false, func(ctx context.Context) (bool, error) {
			list, _, err := r.nomad.Jobs().Allocations(p.id, false, (&api.QueryOptions{Namespace: p.namespace}).WithContext(ctx))
			return slices.ContainsFunc(list, func(a *api.AllocationListStub) bool {
				return a.CreateIndex > result.JobModifyIndex && len(a.TaskStates) > 0
			}), err
		})
	}
	if err == nil {
		return nil
	}
	if r.purge(ctx, p.namespace, p.id) == nil {
		k.pieces = slices.DeleteFunc(k.pieces, func(other *piece) bool { return other == p })
	}
	return fmt.Errorf("place job %s: %w", p.id, err)
}
