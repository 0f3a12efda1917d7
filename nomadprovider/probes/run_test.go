package probes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// script is a Prober with scripted answers for each container and kind of probe. It repeats the last answer, and
// records the times of the attempts.
type script struct {
	mu       sync.Mutex
	answers  map[string][]answer
	attempts map[string][]time.Time
	duration time.Duration // of each attempt
}

type answer struct {
	outcome Outcome
	err     error
}

func (s *script) Probe(ctx context.Context, p Probe) (Outcome, string, error) {
	name := p.Container + "/" + string(p.Kind)
	s.mu.Lock()
	s.attempts[name] = append(s.attempts[name], time.Now())
	a := answer{outcome: Success}
	if list := s.answers[name]; len(list) > 0 {
		a = list[0]
		if len(list) > 1 {
			s.answers[name] = list[1:]
		}
	}
	duration := s.duration
	s.mu.Unlock()
	if duration > 0 {
		select {
		case <-time.After(duration):
		case <-ctx.Done():
			return Unknown, "", ctx.Err()
		}
	}
	return a.outcome, "output " + string(a.outcome), a.err
}

// testSet runs probes with a scripted Prober. It records all reports.
type testSet struct {
	*script
	ctx     context.Context
	cancel  context.CancelFunc
	group   sync.WaitGroup
	start   time.Time
	mu      sync.Mutex
	reports []string // except for successes that change nothing
	counted []string // all attempts
}

func newTestSet(answers map[string][]answer) *testSet {
	b := &testSet{script: &script{answers: answers, attempts: map[string][]time.Time{}}, start: time.Now()}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

func (b *testSet) run(probes ...Probe) {
	for _, p := range probes {
		b.group.Go(func() { Run(b.ctx, b.Probe, p, b.reported) })
	}
}

func (b *testSet) reported(r Report) {
	b.mu.Lock()
	defer b.mu.Unlock()
	attempt := fmt.Sprintf("%s/%s %s", r.Container, r.Kind, r.Outcome)
	b.counted = append(b.counted, fmt.Sprint(attempt, " ", r.Took))
	result := "-"
	if r.Result != nil {
		result = fmt.Sprint(*r.Result)
	} else if r.Outcome == Success {
		return
	}
	b.reports = append(b.reports, fmt.Sprintf("%v %s %s", time.Since(b.start)-r.Took, attempt, result))
}

// until waits until a time after the start, and returns the reports since the last call.
func (b *testSet) until(d time.Duration) string {
	time.Sleep(time.Until(b.start.Add(d)))
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	out := strings.Join(b.reports, "\n")
	b.reports = nil
	return out
}

// at returns the times of a probe's attempts, relative to the start.
func (b *testSet) at(name string) string {
	b.script.mu.Lock()
	defer b.script.mu.Unlock()
	var out []string
	for _, t := range b.attempts[name] {
		out = append(out, t.Sub(b.start).String())
	}
	return strings.Join(out, " ")
}

func (b *testSet) close() { b.cancel(); b.group.Wait() }

// probe returns an exec probe with the API's defaults: a period of 10 seconds, and thresholds of 1 and 3.
func probe(kind Kind, change func(*Probe)) Probe {
	p := Probe{Container: "c", Kind: kind, StartedAt: time.Now()}
	p.Exec = &corev1.ExecAction{}
	if change != nil {
		change(&p)
	}
	return p
}

var good, bad = answer{outcome: Success}, answer{outcome: Failure}

func want(t *testing.T, got string, lines ...string) {
	t.Helper()
	if w := strings.Join(lines, "\n"); got != w {
		t.Errorf("got\n%s\nwant\n%s", got, w)
	}
}

func TestReadiness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestSet(map[string][]answer{"c/Readiness": {bad, good, good, bad, bad, good, bad, bad, bad, good}})
		defer b.close()
		b.run(probe(Readiness, func(p *Probe) { p.SuccessThreshold = 2 }))
		want(t, b.until(100*time.Second),
			"0s c/Readiness failure -",
			"20s c/Readiness success true",
			"30s c/Readiness failure -",
			"40s c/Readiness failure -",
			"1m0s c/Readiness failure -",
			"1m10s c/Readiness failure -",
			"1m20s c/Readiness failure false",
			"1m40s c/Readiness success true")
	})
}

func TestLivenessEndsAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestSet(map[string][]answer{"c/Liveness": {good, bad, bad, good, bad}})
		defer b.close()
		p := probe(Liveness, func(p *Probe) { p.FailureThreshold = 2 })
		b.run(p)
		want(t, b.until(60*time.Second), "10s c/Liveness failure -", "20s c/Liveness failure false")
		want(t, b.at("c/Liveness"), "0s 10s 20s")
	})
}

func TestStartup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestSet(map[string][]answer{"c/Startup": {bad, bad, good}, "d/Startup": {bad}})
		defer b.close()
		b.run(probe(Startup, func(p *Probe) { p.PeriodSeconds = 1 }),
			probe(Startup, func(p *Probe) { p.Container, p.InitialDelaySeconds = "d", 5 }))
		want(t, b.until(100*time.Second),
			"0s c/Startup failure -", "1s c/Startup failure -", "2s c/Startup success true",
			"5s d/Startup failure -", "15s d/Startup failure -", "25s d/Startup failure false")
		want(t, b.at("c/Startup"), "0s 1s 2s")
		want(t, b.at("d/Startup"), "5s 15s 25s")
	})
}

// An attempt that fails with an error is tried three times. It does not change the result.
func TestUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		no := answer{err: errors.New("no way")}
		b := newTestSet(map[string][]answer{"c/Liveness": {bad, bad, no, no, no, bad, good}, "d/Liveness": {no, no, good}})
		defer b.close()
		b.run(probe(Liveness, nil), probe(Liveness, func(p *Probe) { p.Container, p.InitialDelaySeconds = "d", 1 }))
		want(t, b.until(39*time.Second),
			"0s c/Liveness failure -", "10s c/Liveness failure -", "20s c/Liveness unknown -", "30s c/Liveness failure false")
		want(t, b.at("d/Liveness"), "1s 1s 1s 11s 21s 31s")
	})
}

func TestWarningCountsAsSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestSet(map[string][]answer{"c/Readiness": {{outcome: Warning}}})
		defer b.close()
		b.run(probe(Readiness, nil))
		want(t, b.until(11*time.Second), "0s c/Readiness warning true", "10s c/Readiness warning -")
	})
}

// The first attempt is after the initial delay. If the result is known from before a restart, the schedule continues.
func TestFirst(t *testing.T) {
	for name, c := range map[string]struct {
		started, delay time.Duration
		known          bool
		want           string
	}{
		"at once":                 {want: "0s 10s 20s"},
		"delayed":                 {delay: 3 * time.Second, want: "3s 13s 23s"},
		"seen late":               {started: -25 * time.Second, want: "0s 10s 20s"},
		"seen during the delay":   {started: -2 * time.Second, delay: 3 * time.Second, want: "1s 11s 21s"},
		"by a clock that is off":  {started: time.Minute, delay: 3 * time.Second, want: "3s 13s 23s"},
		"known":                   {started: -23 * time.Second, known: true, want: "7s 17s 27s"},
		"known, during its delay": {started: -2 * time.Second, delay: 5 * time.Second, known: true, want: "3s 13s 23s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newTestSet(nil)
				defer b.close()
				b.run(probe(Liveness, func(p *Probe) {
					p.StartedAt, p.InitialDelaySeconds = p.StartedAt.Add(c.started), int32(c.delay.Seconds())
					if c.known {
						p.Known = new(true)
					}
				}))
				b.until(29 * time.Second)
				want(t, b.at("c/Liveness"), c.want)
			})
		})
	}
}

// A known result is reported only when it changes.
func TestKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestSet(map[string][]answer{"c/Readiness": {good, bad}})
		defer b.close()
		b.run(probe(Readiness, func(p *Probe) { p.Known, p.FailureThreshold = new(true), 1 }))
		want(t, b.until(15*time.Second), "10s c/Readiness failure false")
	})
}

// After an attempt that takes longer than the period, the next one is immediate. The schedule does not shift.
func TestSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestSet(nil)
		defer b.close()
		b.duration = 25 * time.Second
		b.run(probe(Liveness, nil))
		b.until(76 * time.Second)
		want(t, b.at("c/Liveness"), "0s 25s 50s 1m15s")
		// Every attempt is counted at its end, including those that are not reported.
		want(t, strings.Join(b.counted, "\n"), "c/Liveness success 25s", "c/Liveness success 25s", "c/Liveness success 25s")
	})
}

// A server that listens a moment after its start is ready without a warning, and before the next period.
func TestReadyEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestSet(map[string][]answer{"c/Readiness": {bad, bad, bad, bad, good}})
		defer b.close()
		b.run(probe(Readiness, func(p *Probe) { p.Exec, p.TCPSocket = nil, &corev1.TCPSocketAction{} }))
		want(t, b.until(time.Second), "80ms c/Readiness success true")
	})
}

// When the context ends, the current attempt is cancelled and not reported.
func TestStopsAnAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newTestSet(map[string][]answer{"c/Liveness": {bad}})
		b.duration = time.Hour
		b.run(probe(Liveness, nil))
		b.until(time.Second)
		b.close()
		want(t, b.until(2*time.Second), "")
	})
}

func TestOutputIsBounded(t *testing.T) {
	long := func(context.Context, Probe) (Outcome, string, error) {
		return Failure, strings.Repeat("x", 2*MaxOutput), nil
	}
	var got Report
	Run(t.Context(), long, probe(Liveness, func(p *Probe) { p.FailureThreshold = 1 }), func(r Report) { got = r })
	if len(got.Output) != MaxOutput {
		t.Errorf("%d bytes", len(got.Output))
	}
}
