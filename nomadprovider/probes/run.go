package probes

import (
	"context"
	"reflect"
	"sync"
	"time"

	"k8s.io/utils/clock"
)

// maxTries is the number of tries for an attempt that fails with an error (pkg/kubelet/prober/prober.go,
// maxProbeRetries).
const maxTries = 3

// Set runs a set of probes, each in its own goroutine. It is safe for concurrent use.
type Set struct {
	ctx    context.Context
	clock  clock.Clock
	prober Prober
	report func(Report)
	probed func(Attempt)
	group  sync.WaitGroup

	mu      sync.Mutex
	workers map[key]*worker
	ended   bool
}

type key struct {
	container string
	kind      Kind
}

// NewSet returns an empty Set, which runs until ctx ends. The Set calls the first callback with each [Report], and the
// second after every attempt. Several goroutines can call them at the same time. Both callbacks can run once more for a
// probe that was removed.
func NewSet(ctx context.Context, prober Prober, c clock.Clock, report func(Report), probed func(Attempt)) *Set {
	return &Set{ctx: ctx, clock: c, prober: prober, report: report, probed: probed, workers: map[key]*worker{}}
}

// Update replaces the probes of the set. It starts new probes, stops those that are not in the list, and does not
// disturb unchanged ones.
func (s *Set) Update(want []Probe) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return
	}
	wanted := make(map[key]bool, len(want))
	for _, p := range want {
		k := key{p.Container, p.Kind}
		wanted[k] = true
		old := s.workers[k]
		if old != nil && same(old.probe, p) {
			continue
		}
		if old != nil {
			old.stop()
			if old.probe.Run == p.Run {
				// Keep the probe's last result, because the container has not restarted.
				if known := old.known(); known != nil {
					p.Known = known
				}
			}
		}
		s.start(k, p)
	}
	for k, w := range s.workers {
		if !wanted[k] {
			w.stop()
			delete(s.workers, k)
		}
	}
}

func (s *Set) start(k key, p Probe) {
	ctx, stop := context.WithCancel(s.ctx)
	w := &worker{set: s, probe: p, stop: stop, result: p.Known}
	s.workers[k] = w
	s.group.Go(func() { w.run(ctx) })
}

// Wait waits until all probes have stopped. They stop when ctx ends or when they are removed. After this call, no
// probes can be added.
func (s *Set) Wait() {
	s.mu.Lock()
	s.ended = true
	s.mu.Unlock()
	s.group.Wait()
}

// same reports whether two probes are equal, ignoring Known.
func same(a, b Probe) bool {
	a.Known, b.Known = nil, nil
	sameStart := a.StartedAt.Equal(b.StartedAt)
	a.StartedAt = b.StartedAt
	return sameStart && reflect.DeepEqual(a, b)
}

// worker repeats one probe of a running container. A restarted container gets a new worker.
type worker struct {
	set   *Set
	probe Probe
	stop  context.CancelFunc

	mu     sync.Mutex
	result *bool // as last reported

	// lastSuccess is true if the last attempt succeeded.
	lastSuccess bool
	// resultRun counts the consecutive attempts with the same outcome.
	resultRun int
}

func (w *worker) known() *bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.result
}

// run makes attempts until ctx ends or the result is final: a container that failed its liveness probe is killed, and a
// container that has started stays started.
func (w *worker) run(ctx context.Context) {
	due := w.first()
	if w.readyEarly(ctx) {
		due = w.next(due)
	}
	for ; w.await(ctx, due); due = w.next(due) {
		if r := w.try(ctx); ctx.Err() != nil || w.record(r) {
			return
		}
	}
}

// Network readiness probes are retried quickly after a container starts; see readyEarly. The agent sees a start within
// milliseconds, before a server listens. A failed readiness probe would then delay the pod by a whole period. A kubelet
// sees a start up to earlyTime later, and also probes more often while a container is not ready
// (pkg/kubelet/prober/prober_manager.go, manualTriggerCh).
const (
	earlyTime  = time.Second
	earlyPause = 20 * time.Millisecond
)

// readyEarly repeats the network readiness probe of a container that has just started, and reports whether it has
// succeeded. Failures are not reported.
func (w *worker) readyEarly(ctx context.Context) bool {
	p, clock := w.probe, w.set.clock
	network := p.Action.HTTP != nil || p.Action.TCP != nil || p.Action.GRPC != nil
	if p.Kind != Readiness || !network || p.Known != nil || p.InitialDelay > 0 {
		return false
	}
	for pause := earlyPause; clock.Since(p.StartedAt)+pause < earlyTime; pause *= 2 {
		if r := w.try(ctx); r.Outcome == Success {
			w.record(r)
			return true
		}
		if !w.await(ctx, clock.Now().Add(pause)) {
			break
		}
	}
	return false
}

// first returns the time of the first attempt. It is after the initial delay, or now if that has passed. If the result
// is known from before a restart of the agent, the schedule continues. This avoids probing all containers at once.
func (w *worker) first() time.Time {
	now, due := w.set.clock.Now(), w.probe.StartedAt
	if due.After(now) {
		due = now // the start time is in the future, for example after a clock change
	}
	due = due.Add(w.probe.InitialDelay)
	if !due.Before(now) {
		return due
	}
	if w.probe.Known == nil {
		return now
	}
	late := now.Sub(due) % w.period()
	return now.Add(w.period() - late)
}

// next returns the time of the next attempt, one period after the last. If the last attempt took longer than a period,
// the next one is immediate, as with a time.Ticker.
func (w *worker) next(due time.Time) time.Time {
	due = due.Add(w.period())
	if late := w.set.clock.Since(due); late > 0 {
		due = due.Add(late - late%w.period())
	}
	return due
}

func (w *worker) period() time.Duration { return max(w.probe.Period, time.Millisecond) }

func (w *worker) await(ctx context.Context, due time.Time) bool {
	wait := due.Sub(w.set.clock.Now())
	if wait <= 0 {
		return ctx.Err() == nil
	}
	t := w.set.clock.NewTimer(wait)
	defer t.Stop()
	select {
	case <-t.C():
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// try makes one attempt.
func (w *worker) try(ctx context.Context) Report {
	p := w.probe
	r := Report{Container: p.Container, Kind: p.Kind, Run: p.Run, At: w.set.clock.Now()}
	var err error
	for range maxTries {
		if r.Outcome, r.Output, err = w.set.prober.Probe(ctx, p); err == nil || ctx.Err() != nil {
			break
		}
	}
	if err != nil {
		r.Outcome, r.Output = Unknown, err.Error()
	}
	return r
}

// record counts and reports an attempt. It returns true if the result of the probe cannot change any more.
func (w *worker) record(r Report) (final bool) {
	p := w.probe
	w.set.probed(Attempt{Container: p.Container, Kind: p.Kind, Outcome: r.Outcome, Took: w.set.clock.Since(r.At)})
	if len(r.Output) > MaxOutput {
		r.Output = r.Output[:MaxOutput]
	}
	if r.Outcome != Unknown {
		r.Result = w.count(r.Outcome != Failure)
	}
	if r.Result != nil || r.Outcome != Success {
		w.set.report(r)
	}
	return r.Result != nil && (p.Kind == Startup || p.Kind == Liveness && !*r.Result)
}

// count applies the thresholds. It returns the new result, or nil if the result has not changed.
func (w *worker) count(ok bool) *bool {
	if w.resultRun == 0 || ok != w.lastSuccess {
		w.lastSuccess, w.resultRun = ok, 0
	}
	w.resultRun++
	threshold := w.probe.FailureThreshold
	if ok {
		threshold = w.probe.SuccessThreshold
	}
	if w.resultRun < threshold {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	old := w.result
	if old == nil && w.probe.Kind != Startup {
		old = new(w.probe.Kind == Liveness)
	}
	if old != nil && *old == ok {
		return nil
	}
	w.result = &ok
	return w.result
}
