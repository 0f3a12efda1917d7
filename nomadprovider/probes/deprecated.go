package probes

import "github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"

// These names are part of the protocol. Code outside this package takes them from agentapi.

// Kind is [agentapi.ProbeKind].
type Kind = agentapi.ProbeKind

// Outcome is [agentapi.Outcome].
type Outcome = agentapi.Outcome

// Attempt is [agentapi.Attempt].
type Attempt = agentapi.Attempt

// The kinds and outcomes of probes.
const (
	Liveness  = agentapi.Liveness
	Readiness = agentapi.Readiness
	Startup   = agentapi.Startup
	Success   = agentapi.Success
	Warning   = agentapi.Warning
	Failure   = agentapi.Failure
	Unknown   = agentapi.Unknown
)
