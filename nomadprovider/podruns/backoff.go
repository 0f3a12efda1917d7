package podruns

import "time"

// The kubelet's back-off (pkg/kubelet/kubelet.go, backOffPeriod and MaxContainerBackOff). Retries of image pulls use
// it, too.
const (
	backoffFirst = 10 * time.Second
	backoffMax   = 300 * time.Second
	// backoffReset is how long a container must run before its restart back-off is reset.
	backoffReset = 10 * time.Minute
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
