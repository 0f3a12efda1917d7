package pods

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"
	"k8s.io/utils/lru"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// placer keeps track of the client that each pod uses, and helps the pods that wait for one.
type placer struct {
	fleet     *fleet.Fleet
	clock     clock.WithTicker
	recorder  record.EventRecorder
	room      *room.Room
	refused   func(node string)
	jobs      *jobs.Jobs
	status    *status.Writer
	pods      *podCache
	queue     *queue
	marks     *perpod.Map[pass.Marks]
	observer  *observer
	objects   *projection.Objects
	once      *podevents.Recorder
	deliverer *deliverer

	avoided     perpod.Map[*[]string] // the clients that the job avoids
	evaluations perpod.Map[evaluation]
	evaluating  *evaluationLimiter
}

func (pl *placer) forget(uid types.UID) {
	pl.avoided.Forget(uid)
	pl.evaluations.Forget(uid)
}

// updateSeat tells the Fleet which client the pod uses. It sets p.Surplus and p.Pressured, and adds to Nomad's reason
// for an unplaced job what only we know.
func (pl *placer) updateSeat(p *pass.Pass) {
	if p.Entry.Unplaced != "" {
		p.Entry.Unplaced += pl.fleet.Explain(p.Current, p.Entry.Failure, &p.Profile)
	}
	if avoidsClient(p.Entry) {
		p.Entry.Unplaced += "; a client keeps its room for another pod for some seconds"
	}
	switch {
	case p.Alloc == nil && pass.LostAllocation(p.Pod, p.Entry): // its containers may still run
	case finished(p.Pod), p.Alloc != nil && p.Alloc.ClientTerminalStatus(), p.Alloc == nil && p.Entry.Unplaced != "":
		pl.releaseSeat(p.Pod.UID)
	case p.Alloc != nil:
		// Reject only a new pod. A client can have more pods from before the limit was lowered.
		isNew := translate.AllocID(&p.Pod.Status) == "" && !p.Marks.Registered.IsZero()
		p.Surplus = !pl.fleet.Placed(p.Resize.Allocated.Pod(p.Pod), p.Alloc.NodeID, &p.Profile) && isNew
		p.Pressured = isNew && pl.fleet.HasDiskPressure(p.Alloc.NodeID) && !fleet.Critical(p.Pod)
	}
}

func (pl *placer) releaseSeat(uid types.UID) {
	if pl.fleet.Release(uid) {
		pl.queue.requeueWaiting()
	}
}

// countSeats tells the Fleet about the existing pods, before the first new one is placed.
func (pl *placer) countSeats(uids []types.UID) {
	for _, uid := range uids {
		if pod := pl.pods.get(uid); pod != nil {
			entry, registered := pl.jobs.Get(uid)
			// The pod's first pass has the same panic, and reports it.
			_ = panics.Catch(func() error { pl.updateSeat(pl.observer.observe(pod, entry, registered)); return nil })
		}
	}
}

// withdrawIfRoom purges an unplaced job that avoids the wrong clients, or whose pod has a new size or policy. A job never
// changes, so the pod needs a new one. Nomad's event for the purge requeues the pod.
func (pl *placer) withdrawIfRoom(ctx context.Context, p *pass.Pass) error {
	if p.Alloc != nil || p.Entry.Unplaced == "" {
		return nil
	}
	pl.queue.waitForClients(p.Pod.UID)
	_, outdated := pl.compare(p.Pod, p.Entry)
	switch {
	case p.Marks.LostPolicy != "": // the next job gets the refusal
		return pl.withdraw(ctx, p, pass.Because(pass.ReasonPolicy, p.Marks.LostPolicy))
	case outdated || pl.fleet.RoomAgain(p.Pod, p.Entry.Failure, &p.Profile):
		return pl.withdraw(ctx, p, pass.Because("RoomChanged", "Other clients have room for the pod now"))
	case p.ResizedUnplaced():
		return pl.withdraw(ctx, p, pass.Because("Resized", "The pod has another size now"))
	case p.NeedsEarlierLogDriver():
		return pl.withdraw(ctx, p, pass.Because(pass.ReasonEarlierAgent, "A client has the agent of an earlier release"))
	}
	return nil
}

// withdraw takes the next step to remove a job in which nothing has started. Nomad's events requeue the pod.
func (pl *placer) withdraw(ctx context.Context, p *pass.Pass, why pass.Cause) error {
	job := p.Entry.Job
	if m, _ := p.LacksMachineType(); m != p.Marks.MachineType {
		pl.marks.Update(p.Pod.UID, func(marks *pass.Marks) { marks.MachineType = m })
		pl.recorder.Event(p.Pod, corev1.EventTypeNormal, why.Reason, why.Message)
	}
	mark := func(recorded bool) {
		w := pass.Withdrawal{Job: job.CreateIndex, Why: why, Recorded: recorded}
		pl.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Withdrawal = w })
	}
	if !p.Withdrawal().Recorded { // a new leader would take the stop for somebody else's, and fail the pod
		mark(false) // the job must not go on, because a patch that fails may still be stored
		if err := pl.status.RecordWithdrawal(ctx, p, why); err != nil {
			return err
		}
	}
	mark(true)
	placed, err := pl.jobs.StopUnplaced(ctx, job)
	if err != nil || placed && p.Alloc == nil || len(liveAll(p.Entry)) > 0 {
		return err // two jobs must never run for one pod
	}
	pl.deliverer.startOver(p.Pod.UID)
	return pl.jobs.Purge(ctx, p.Entry)
}

// Nomad does not try an unplaced job again when a driver recovers, or when a CSI volume becomes free. And if it does try
// again and fails, it keeps the first reason, on which [placer.withdrawIfRoom] depends. So the controller asks for
// new evaluations.

const (
	// evaluationInterval is the longest time between two evaluations of an unplaced job, and evaluationPause the shortest.
	evaluationInterval, evaluationPause = 5 * time.Minute, 2 * time.Second
	// claimedInterval replaces evaluationInterval while a CSI volume is taken. Nomad can free it seconds after the end of
	// its last user.
	claimedInterval = 15 * time.Second
	// evaluationRate limits the evaluations of a namespace in a second. All together get twice as many.
	evaluationRate = 20
)

// evaluationLimiter enforces evaluationRate.
type evaluationLimiter struct {
	all  *rate.Limiter
	mu   sync.Mutex
	each *lru.Cache // by namespace
}

func newEvaluationLimiter() *evaluationLimiter {
	const namespaces = 256
	return &evaluationLimiter{all: rate.NewLimiter(2*evaluationRate, 10*evaluationRate), each: lru.New(namespaces)}
}

func (l *evaluationLimiter) allow(namespace string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	own, ok := l.each.Get(namespace)
	if !ok {
		own = rate.NewLimiter(evaluationRate, 5*evaluationRate)
		l.each.Add(namespace, own)
	}
	return own.(*rate.Limiter).AllowN(now, 1) && l.all.AllowN(now, 1)
}

// evaluation is when Nomad was last asked to place a job.
type evaluation struct {
	at         time.Time
	recoveries uint64 // of the fleet at that time
}

func (pl *placer) newEvaluation() evaluation {
	return evaluation{pl.clock.Now(), pl.fleet.Recoveries()}
}

// noteEvaluation records that a registration asks Nomad to place a job.
func (pl *placer) noteEvaluation(uid types.UID) { pl.evaluations.Swap(uid, pl.newEvaluation()) }

// evaluateAgain asks Nomad to place the pod's waiting jobs if a client has recovered, or after a long time. A new
// leader counts its first sight of the clients as a recovery.
func (pl *placer) evaluateAgain(ctx context.Context, p *pass.Pass) (requeueAfter time.Duration, err error) {
	waiting, uid := unplacedJobs(p.Entry), p.Pod.UID
	unanswered := pl.lacksVerdict(p)
	if unanswered {
		waiting = append(waiting, p.Entry.Job)
	}
	if len(waiting) == 0 {
		return 0, nil
	}
	pl.queue.waitForClients(uid)
	interval := evaluationInterval
	if assume.CSIClaimed.In(p.Entry.Unplaced) {
		interval = claimedInterval
	}
	now, pause := pl.newEvaluation(), interval
	last := pl.evaluations.Update(uid, func(e *evaluation) {
		if e.at.IsZero() {
			e.at = now.at
		}
	})
	if last.recoveries != now.recoveries || unanswered {
		pause = evaluationPause
	}
	if left := last.at.Add(pause).Sub(now.at); left > 0 {
		return left, nil
	}
	if !pl.evaluating.allow(p.Pod.Namespace, now.at) {
		return evaluationPause, nil
	}
	for _, job := range waiting {
		if err := pl.jobs.Evaluate(ctx, job); err != nil {
			return 0, err
		}
	}
	pl.evaluations.Swap(uid, now)
	return interval, nil
}

// lacksVerdict reports whether a job has neither an allocation nor a reason, and may never get one. That happens to a
// job that follows a purged one at once. Without a reason, a job is not withdrawn for a handover.
func (pl *placer) lacksVerdict(p *pass.Pass) bool {
	if len(p.Entry.Allocs) > 0 || p.Entry.Unplaced != "" || p.Entry.Job.Stopped {
		return false
	}
	_, outdated := pl.compare(p.Pod, p.Entry)
	return outdated || p.Marks.Withdrawal.Job != 0
}

// unplacedJobs returns the jobs of a pod and of its ephemeral containers for which Nomad has found no client.
func unplacedJobs(e allocs.Entry) (jobs []allocs.Job) {
	if e.Unplaced != "" && len(e.Allocs) == 0 && !e.Job.Stopped {
		jobs = append(jobs, e.Job)
	}
	for _, job := range e.Ephemeral {
		jobs = append(jobs, unplacedJobs(job)...)
	}
	return jobs
}
