// Package heldclaims describes the copy of a pod's reservation that its Nomad client keeps. With it, a leader finds
// the volumes that are in use, whatever Kubernetes and Nomad have forgotten.
package heldclaims

import "encoding/json"

// Path is the agent's route. It takes a PUT of the [Record] of an allocation. An older agent answers with 404.
const Path = "/reservation"

// Record is a stored format. The agent keeps it until a reboot, after which no container starts without a leader.
type Record struct {
	// Cluster is the ID of the Kubernetes cluster, and Namespace the one of the job in Nomad.
	Cluster   string `json:"cluster"`
	Namespace string `json:"namespace"`
	// Holder is a reservation.Holder. The agent does not read it.
	Holder json.RawMessage `json:"holder"`
}

// Report is a record as the agent has last reported it.
type Report struct {
	Record
	Client, Allocation string
	// Active is true if a container of the allocation runs, waits for a start, or has only just ended.
	Active bool
}
