package probes

import (
	"context"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// maxTries is how many times in a row a [Prober] is called if it keeps returning errors (maxProbeRetries in
// pkg/kubelet/prober/prober.go).
const maxTries = 3

// Run repeats a probe, and reports each attempt. It returns when ctx ends. It also returns when a startup probe
// reaches one of its thresholds, or a liveness probe reaches its failure threshold.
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

// worker holds the state of one call of Run.
type worker struct {
	// The worker updates Probe.Known whenever the probe's result changes.
	Probe
	prober Prober
	report func(Report)

	lastSuccess bool  // whether the last attempt succeeded
	streak      int32 // the number of consecutive attempts with that outcome
}

// The agent notices a container's start within milliseconds, while a kubelet needs up to a second (pkg/kubelet/pleg).
// So the agent's first readiness probe can fail because the container's server does not listen yet. To avoid waiting a
// whole probe period, the agent retries until the container has run for earlyTime. The pause between retries is
// earlyPause.
const (
	earlyTime  = time.Second
	earlyPause = 20 * time.Millisecond
)

// readyEarly lets a new container become ready without waiting for a whole probe period. It repeats an HTTP, TCP or
// gRPC readiness probe for at most earlyTime, and ignores failures. It reports whether an attempt has succeeded.
func (w *worker) readyEarly(ctx context.Context) bool {
	if w.Kind != Readiness || w.Exec != nil || w.Known != nil || w.InitialDelaySeconds > 0 {
		return false
	}
	for time.Since(w.StartedAt)+earlyPause < earlyTime {
		if r := w.try(ctx); r.Outcome == Success {
			w.record(r)
			return true
		}
		if !timeutil.Sleep(ctx, earlyPause) {
			break
		}
	}
	return false
}

// first returns the time of the first attempt.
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
	// The agent has restarted, and w.Known is the probe's result from before the restart. Wait until the current period
	// ends, so that the agent does not probe all containers at the same time.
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

// try makes one attempt. It calls the prober again after an error, and makes at most maxTries calls.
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

// record counts a finished attempt toward the probe's thresholds, and calls w.report. It reports whether the probe's
// result is final.
func (w *worker) record(r Report) (final bool) {
	if r.Outcome != Unknown {
		r.Result = w.count(r.Outcome != Failure)
	}
	w.report(r)
	return r.Result != nil && (w.Kind == Startup || w.Kind == Liveness && !*r.Result)
}

// count tracks consecutive successes or failures, and applies the probe's successThreshold or failureThreshold. It
// returns the probe's new result, or nil if the result has not changed.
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
