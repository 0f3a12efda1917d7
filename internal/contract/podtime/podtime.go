// Package podtime has the delays and deadlines of pods that both nomad-kubelet and the programs on a client use.
package podtime

import "time"

// The kubelet's back-off (pkg/kubelet/kubelet.go, backOffPeriod and MaxContainerBackOff). Retries of image pulls use
// it, too.
const (
	backoffFirst = 10 * time.Second
	backoffMax   = 300 * time.Second
)

// Backoff returns the restart delay for a container that has exited the given number of times in a row. It is 0 after
// the first exit, then 10 s, and then doubles up to 300 s.
func Backoff(ends int) time.Duration {
	if ends <= 1 {
		return 0
	}
	d := backoffFirst
	for i := 2; i < ends && d < backoffMax; i++ {
		d *= 2
	}
	return min(d, backoffMax)
}

// Deadline specifies when to stop a pod because its activeDeadlineSeconds has expired.
type Deadline struct {
	// Stop is when the containers are stopped. It is zero for a pod without a deadline.
	Stop time.Time `json:"stop"`
	// Kill is when the grace period is over and the remaining containers are killed.
	Kill time.Time `json:"kill"`
	// End is the end of the grace period that has begun, for whatever reason. Only the agent sets it.
	End time.Time `json:"end,omitzero"`
}

// MinimumGrace is the minimum time between the stop signal and SIGKILL, even if the preStop hook used up the grace
// period (pkg/kubelet/kuberuntime/kuberuntime_container.go, minimumGracePeriodInSeconds).
const MinimumGrace = 2 * time.Second

// Earlier returns the earlier of two deadlines. The zero time is no deadline.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
