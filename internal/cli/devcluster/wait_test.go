package devcluster

import (
	"context"
	"errors"
	"testing"
)

func TestPollKeepsReasonIfCheckIsCutOff(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	reason, calls := errors.New("the VM has not booted yet"), 0
	err := poll(ctx, 0, func(context.Context) error {
		if calls++; calls == 1 {
			return reason
		}
		cancel()
		return errors.New("signal: killed")
	})
	if !errors.Is(err, reason) {
		t.Errorf("got %q, want it to include %q", err, reason)
	}
}
