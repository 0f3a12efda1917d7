// Package pass decides what happens next to a pod. A [Pass] is a snapshot of all that is known of the pod, and [Decide]
// turns it into a [Verdict]. The package is pure: it has no context, clock or client.
package pass

import (
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
)

// Step is what a pass does with a pod.
type Step string

// The steps, in the order in which [Decide] considers them.
const (
	AwaitNode    Step = "AwaitNode"    // no client has the pod's Node, which could even belong to another kubelet
	EndLost      Step = "EndLost"      // Nomad no longer has the allocation that the pod's status names
	Disrupt      Step = "Disrupt"      // end a pod that would otherwise go on
	AwaitClient  Step = "AwaitClient"  // it is unknown whether the containers run
	Terminate    Step = "Terminate"    // end and remove a deleted pod
	StopFinished Step = "StopFinished" // stop the job of a pod with a final phase
	Start        Step = "Start"        // register a job
	Withdraw     Step = "Withdraw"     // remove a job in which nothing has started, so that the pod gets another one
	Fail         Step = "Fail"         // fail a pod of which nothing runs
	Recreate     Step = "Recreate"     // remove a job that has failed to start, after a back-off
	Run          Step = "Run"          // keep the pod up to date, and report its status
)

// Verdict is the result of [Decide].
type Verdict struct {
	Step Step
	// Why is the cause for Disrupt, Withdraw and Fail.
	Why Cause
	// Within, if not 0, is the time until activeDeadlineSeconds changes the verdict.
	Within time.Duration
}

// Decide returns the next step for a pod. The first case that applies wins.
func Decide(p *Pass) Verdict {
	finished := podview.Finished(p.Pod)
	switch {
	case p.Profile.VirtualNode != "" && p.Profile.Client == "" && !p.Registered:
		return Verdict{Step: AwaitNode}
	case LostAllocation(p.Pod, p.Entry):
		return Verdict{Step: EndLost}
	case p.Alloc != nil && !finished:
		if why := p.Disruption(); why.Reason != "" {
			return Verdict{Step: Disrupt, Why: why}
		}
		if p.Unconfirmed() {
			return Verdict{Step: AwaitClient}
		}
	}
	switch replaced := p.replaced(); {
	case p.Pod.DeletionTimestamp != nil:
		return Verdict{Step: Terminate}
	case finished:
		return Verdict{Step: StopFinished}
	case !p.Registered:
		return p.unlessExpired(Start)
	case replaced.Reason != "":
		return Verdict{Step: Withdraw, Why: replaced}
	case p.Entry.Job.Stopped && len(p.Entry.Allocs) == 0:
		return Verdict{Step: Fail, Why: Because(ReasonLost, "the pod's Nomad job was stopped before Nomad placed it")}
	case p.FailedToStart():
		return p.unlessExpired(Recreate)
	}
	return Verdict{Step: Run}
}

// unlessExpired is the verdict for a pod without a running container.
func (p *Pass) unlessExpired(step Step) Verdict {
	left, expired := p.ActiveDeadline(&p.Pod.Status, p.Now)
	if expired {
		return Verdict{Step: Fail, Why: DeadlineExceeded}
	}
	return Verdict{Step: step, Within: left}
}

// Reasons of events, of waiting containers and of rejected pods.
const (
	ReasonUnsupported = "UnsupportedByNomad"
	ReasonTooLarge    = "ProjectionTooLarge"
	ReasonJobRejected = "NomadRejectedJob"
	ReasonPolicy      = "NetworkPolicyUnsupported"
	ReasonUnplaced    = "FailedPlacement"
	// These are the kubelet's.
	ReasonCreating    = "ContainerCreating"
	ReasonConfigError = "CreateContainerConfigError"
	ReasonNodePorts   = "NodePorts" // a host port is in use
	ReasonFailedSync  = "FailedSync"
)
