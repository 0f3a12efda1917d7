package lifecycle

import "github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"

// The names in this file remain for other programs (docs/reference/compatibility.md).

// Event is [agentapi.Event].
type Event = agentapi.Event

// State is [agentapi.State].
type State = agentapi.State
