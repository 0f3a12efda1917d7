package probes

import (
	"context"
	"testing"
	"time"

	"k8s.io/utils/clock"
)

// slowServer fails the first probes.
type slowServer struct{ failures int }

func (s *slowServer) Probe(context.Context, Probe) (Outcome, string, error) {
	if s.failures--; s.failures >= 0 {
		return Failure, "connection refused", nil
	}
	return Success, "", nil
}

// A server that listens a moment after its start is ready without a warning, and before the next period.
func TestReadyEarly(t *testing.T) {
	reports := make(chan Report, 1)
	set := NewSet(t.Context(), &slowServer{2}, clock.RealClock{}, func(r Report) { reports <- r }, func(Attempt) {})
	set.Update([]Probe{{
		Kind: Readiness, StartedAt: time.Now(), Period: time.Hour, SuccessThreshold: 1, Action: Action{TCP: &TCP{}},
	}})
	if r := <-reports; r.Result == nil || !*r.Result {
		t.Errorf("got the first report %+v, want ready", r)
	}
}
