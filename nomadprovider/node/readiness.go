package node

import (
	"cmp"
	"fmt"
	"time"
)

// Reasons of the Ready condition and of the events on the Node.
const (
	ReasonReady            = "KubeletReady"
	ReasonNomadReachable   = "NomadReachable"
	ReasonNomadUnreachable = "NomadUnreachable"
	ReasonNoReadyClients   = "NoReadyClients"
	ReasonUnknownPool      = "UnknownNodePool"
)

const messageReady = "Nomad is reachable and has ready clients"

// readiness decides the status of the Ready condition. The field "after" is how long a fault must last before Ready
// becomes False. When the fault ends, Ready becomes True at once. readiness is not safe for concurrent use.
type readiness struct {
	after time.Duration
	// ready is the current status. At startup, it is copied from the existing Node.
	ready bool
	// faultSince is when the current fault began, zero without a fault.
	faultSince time.Time
}

// fault is why a node is not ready. Without a reason, there is no fault.
type fault struct {
	reason, message string
	// since is when the fault began; zero means now.
	since time.Time
	// lost is true if the Node's only client is unreachable. Nomad has already waited for it.
	lost bool
}

// readyCondition is the Ready condition to publish.
type readyCondition struct {
	ready bool
	// unknown is true for the status Unknown, which Kubernetes gives to a Node that it cannot reach.
	unknown         bool
	reason, message string
	// recheck is the time left until Ready becomes False, or zero if no such change is pending.
	recheck time.Duration
}

// update records the current fault, if any, and returns the resulting Ready condition.
func (r *readiness) update(now time.Time, f fault) readyCondition {
	if f.reason == "" {
		r.faultSince, r.ready = time.Time{}, true
		return readyCondition{ready: true, reason: ReasonReady, message: cmp.Or(f.message, messageReady)}
	}
	if r.faultSince.IsZero() {
		r.faultSince = now
		if !f.since.IsZero() && f.since.Before(now) {
			r.faultSince = f.since
		}
	}
	lasted := now.Sub(r.faultSince)
	if r.ready && lasted < r.after && !f.lost {
		return readyCondition{
			ready: true, reason: ReasonReady,
			message: fmt.Sprintf("%s; the node becomes NotReady if this lasts for %s", f.message, r.after),
			recheck: r.after - lasted,
		}
	}
	r.ready = false
	return readyCondition{unknown: f.lost, reason: f.reason, message: f.message}
}
