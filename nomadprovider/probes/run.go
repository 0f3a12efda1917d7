package probes

import (
	"context"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/timeutil"
)

// maxTries is the number of tries for an attempt that fails with an error (pkg/kubelet/prober/prober.go,
// maxProbeRetries).
const maxTries = 3

// Run repeats a probe, and reports each attempt. It returns when ctx ends or the result is final: a startup probe has a
// result, or a liveness probe has failed.
func Run(ctx context.Context, prober Prober, p Probe, report func(Report)) {
	w := &worker{Probe: p, prober: prober, report: report}
	due := w.first()
	if w.readyEarly(ctx) {
		due = w.next(due)
	}
	for ; timeutil.Sleep(ctx, time.Until(due)); due = w.next(due) {
		if r := w.try(ctx); ctx.Err() != nil || w.record(r) {
			return
		}
	}
}

// worker is the state of one call of Run. It keeps the last reported result in Known.
type worker struct {
	Probe
	prober Prober
	report func(Report)

	lastSuccess bool  // whether the last attempt succeeded
	streak      int32 // the number of consecutive attempts with that outcome
}

// A kubelet sees the start of a container up to earlyTime late (pkg/kubelet/pleg). The agent sees it within
// milliseconds, before a server listens. A failed first readiness probe would delay the pod by a whole period. So the
// agent retries it during earlyTime, first after earlyPause.
const (
	earlyTime  = time.Second
	earlyPause = 20 * time.Millisecond
)

// readyEarly repeats the network readiness probe of a container that has just started, and reports whether it has
// succeeded. Failures are not reported.
func (w *worker) readyEarly(ctx context.Context) bool {
	if w.Kind != Readiness || w.Exec != nil || w.Known != nil || w.InitialDelaySeconds > 0 {
		return false
	}
	for pause := earlyPause; time.Since(w.StartedAt)+pause < earlyTime; pause *= 2 {
		if r := w.try(ctx); r.Outcome == Success {
			w.record(r)
			return true
		}
		if !timeutil.Sleep(ctx, pause) {
			break
		}
	}
	return false
}

// first returns the time of the first attempt. It is after the initial delay, or now if that has passed. If the result
// is known from before a restart of the agent, the schedule continues. This avoids probing all containers at once.
func (w *worker) first() time.Time {
	now, due := time.Now(), w.StartedAt
	if due.After(now) {
		due = now // the start time is in the future, for example after a clock change
	}
	due = due.Add(seconds(w.InitialDelaySeconds))
	if !due.Before(now) {
		return due
	}
	if w.Known == nil {
		return now
	}
	late := now.Sub(due) % w.period()
	return now.Add(w.period() - late)
}

// next returns the time of the next attempt, one period after the last. If the last attempt took longer than a period,
// the next one is immediate, as with a time.Ticker.
func (w *worker) next(due time.Time) time.Time {
	due = due.Add(w.period())
	if late := time.Since(due); late > 0 {
		due = due.Add(late - late%w.period())
	}
	return due
}

// try makes one attempt.
func (w *worker) try(ctx context.Context) Report {
	r, begin := Report{Attempt: Attempt{Container: w.Container, Kind: w.Kind}}, time.Now()
	var err error
	for range maxTries {
		if r.Outcome, r.Output, err = w.prober(ctx, w.Probe); err == nil || ctx.Err() != nil {
			break
		}
	}
	if err != nil {
		r.Outcome, r.Output = Unknown, err.Error()
	}
	r.Output, r.Took = r.Output[:min(len(r.Output), MaxOutput)], time.Since(begin)
	return r
}

// record counts and reports an attempt. It returns true if the result of the probe cannot change any more.
func (w *worker) record(r Report) (final bool) {
	if r.Outcome != Unknown {
		r.Result = w.count(r.Outcome != Failure)
	}
	w.report(r)
	return r.Result != nil && (w.Kind == Startup || w.Kind == Liveness && !*r.Result)
}

// count applies the thresholds. It returns the new result, or nil if the result has not changed.
func (w *worker) count(ok bool) *bool {
	if ok != w.lastSuccess {
		w.lastSuccess, w.streak = ok, 0
	}
	if w.streak++; w.streak < w.threshold(ok) {
		return nil
	}
	old := w.Known
	if old == nil && w.Kind != Startup {
		old = new(w.Kind == Liveness)
	}
	if old != nil && *old == ok {
		return nil
	}
	w.Known = &ok
	return w.Known
}
