package vmimage

import (
	"fmt"
	"sync"
	"time"
)

// The reasons of events.
const (
	reasonFetching   = "Pulling" // as on a kubelet
	reasonUnpacking  = "Unpacking"
	reasonConverting = "Converting"
)

// The pause between two events doubles. The recorder of Kubernetes drops a pod's events above 25 and one more every
// five minutes (client-go, tools/record/events_cache.go).
const (
	firstPause   = 5 * time.Second
	longestPause = 10 * time.Minute
)

// progress sends the events about one image.
type progress struct {
	events func(reason, message string) // may be nil
	pause  time.Duration
}

// begin sends an event that a step begins.
func (p *progress) begin(reason, message string) {
	if p.events != nil {
		p.events(reason, message)
	}
}

// follow sends events with the state of a step, until stop is called.
func (p *progress) follow(reason, message string, state func() string) (stop func()) {
	stopped := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for ; ; p.pause = min(2*p.pause, longestPause) {
			select {
			case <-stopped:
				return
			case <-time.After(p.pause):
				p.begin(reason, message+": "+state())
			}
		}
	})
	return func() { close(stopped); running.Wait() }
}

// amount describes a number of bytes, of a total that is negative if it is unknown.
func amount(done, total int64) string {
	if total < 0 {
		return mib(done)
	}
	return fmt.Sprintf("%s of %s", mib(done), mib(total))
}
