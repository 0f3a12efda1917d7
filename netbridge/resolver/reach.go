package resolver

import (
	"context"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// probeInterval is the time between two probes, and how long a query waits before the first one.
const probeInterval = 250 * time.Millisecond

// reach knows whether the cluster's servers are reachable. A failed query does not tell, because they may be waiting for
// another server. So it asks them for their own domain. It sends nothing while queries get their answers in time.
type reach struct {
	// zone returns the cluster's zone. With nil, the probes end.
	zone func() *Zone
	// changed is called at the start and at the end of an outage.
	changed func(reachable bool)

	mu sync.Mutex
	// outage is closed when an outage starts, and replaced when it ends.
	outage  chan struct{}
	probing bool
}

// lost returns a channel that is closed once the servers are unreachable.
func (r *reach) lost() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.outage
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// check finds out in the background whether the servers are reachable.
func (r *reach) check() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.probing {
		r.probing = true
		go r.probeUntilReachable(r.outage)
	}
}

func (r *reach) probeUntilReachable(outage chan struct{}) {
	for z := r.zone(); z != nil && !probe(z); z = r.zone() {
		if !isClosed(outage) {
			close(outage)
			r.changed(false)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.probing = false; isClosed(outage) {
		r.outage = make(chan struct{})
		r.changed(true)
	}
}

// probe reports whether a server of the zone sends any answer within queryTimeout. Each attempt has its own socket, so
// a Service can send it to another pod.
func probe(z *Zone) bool {
	ctx, answered := context.WithTimeout(context.Background(), queryTimeout)
	defer answered()
	for again := true; again; again = timeutil.Sleep(ctx, probeInterval) {
		for _, server := range z.Servers {
			go func() {
				if _, err := exchangeUDP(ctx, new(dns.Msg).SetQuestion(z.Domains[0], dns.TypeSOA), server); err == nil {
					answered()
				}
			}()
		}
	}
	return ctx.Err() == context.Canceled
}
