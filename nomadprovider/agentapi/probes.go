package agentapi

import "time"

// Event is a Kubernetes event of a container, as a kubelet records it.
type Event struct {
	Warning bool   `json:"warning,omitempty"`
	Reason  string `json:"reason"`
	Message string `json:"message"`
}

// State has the results of a container's hooks and probes since its latest start.
type State struct {
	// Starting is true until the postStart hook has succeeded.
	Starting bool `json:"starting,omitempty"`
	// Passed is true if the startup probe has succeeded, or if there is none.
	Passed bool `json:"passed,omitempty"`
	// Ready is true if the startup probe has passed and the readiness probe reports success. A probe that the container
	// does not have counts as successful.
	Ready bool `json:"ready,omitempty"`
	// AwaitsRestart is true if the container waits for nomad-kubelet to restart its task in Nomad.
	AwaitsRestart bool `json:"awaitsRestart,omitempty"`
}

// ProbeKind is the kind of a probe, as it appears in the kubelet's events.
type ProbeKind string

// The kinds of probes.
const (
	Liveness  ProbeKind = "Liveness"
	Readiness ProbeKind = "Readiness"
	Startup   ProbeKind = "Startup"
)

// Outcome is the outcome of one attempt.
type Outcome string

// The outcomes.
const (
	Success Outcome = "success"
	// Warning is a success with a message for the user.
	Warning Outcome = "warning"
	Failure Outcome = "failure"
	// Unknown means that the attempt could not be made. It counts as neither a success nor a failure.
	Unknown Outcome = "unknown"
)

// Attempt describes one execution of a probe. The probe metrics use it.
type Attempt struct {
	Container string        `json:"container"`
	Kind      ProbeKind     `json:"kind"`
	Outcome   Outcome       `json:"outcome"`
	Took      time.Duration `json:"took"`
}
