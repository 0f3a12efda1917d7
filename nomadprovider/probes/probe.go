package probes

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Probe is one probe of a running container. Numeric fields that are zero, such as PeriodSeconds, get the defaults of
// Kubernetes (pkg/apis/core/v1/defaults.go).
type Probe struct {
	corev1.Probe
	Container string
	Kind      Kind
	StartedAt time.Time // of the container
	// Known is the probe's last known result: true for success, false for failure, nil for no result yet. A restarted
	// agent sets this field to continue with the old result.
	Known *bool
}

// Timeout returns the time limit of one attempt.
func (p Probe) Timeout() time.Duration { return seconds(cmp.Or(p.TimeoutSeconds, 1)) }

func (p Probe) period() time.Duration { return seconds(cmp.Or(p.PeriodSeconds, 10)) }

func (p Probe) threshold(success bool) int32 {
	if success {
		return cmp.Or(p.SuccessThreshold, 1)
	}
	return cmp.Or(p.FailureThreshold, 3)
}

func seconds(n int32) time.Duration { return time.Duration(n) * time.Second }

// Prober runs a probe one time. A failed probe gives the outcome [Failure]. An error means that the probe could not
// run. A Prober must return soon after the probe times out or ctx ends.
type Prober func(ctx context.Context, p Probe) (outcome Outcome, output string, err error)

// Report describes one attempt of a probe, and whether the attempt changed the probe's result.
type Report struct {
	Attempt
	Output string // at most MaxOutput bytes
	// Result is the probe's new state (true means success), or nil if the state has not changed. A change needs
	// successThreshold successes or failureThreshold failures in a row. A liveness probe starts as successful, a
	// readiness probe as failed, and a startup probe as undecided.
	Result *bool
}

// MaxOutput is the size limit, in bytes, for the output of one probe attempt. Longer output is truncated. The kubelet
// has the same limit (maxReadLength in pkg/probe/exec and pkg/probe/http).
const MaxOutput = 10 << 10
