package pods

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/lru"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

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
	return outdated || p.Marks.Withdrawn != 0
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
