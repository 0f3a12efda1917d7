package podtime

import (
	"fmt"
	"net/url"
	"strconv"
	"time"
)

// The clock of a client can differ from that of nomad-kubelet. So a request with a deadline also says how much time is
// left. The deadline itself is only for earlier releases.

// leftParam is the query parameter with the time that is left, in milliseconds. It can be negative.
const leftParam = "left"

// SetLeft adds the time until a request's deadline to its query.
func SetLeft(q url.Values, left time.Duration) {
	q.Set(leftParam, strconv.FormatInt(left.Milliseconds(), 10))
}

// Left returns the time until the deadline of a request. It compares clocks only if the sender did not call [SetLeft].
func Left(q url.Values, deadline time.Time) (time.Duration, error) {
	if !q.Has(leftParam) {
		return time.Until(deadline), nil
	}
	left, err := time.ParseDuration(q.Get(leftParam) + "ms")
	if err != nil {
		return 0, fmt.Errorf("parameter %s: %w", leftParam, err)
	}
	return left, nil
}
