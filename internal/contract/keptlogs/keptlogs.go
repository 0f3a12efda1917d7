// Package keptlogs has the request with which the leader tells an agent whose logs must outlast their allocation.
package keptlogs

import "k8s.io/apimachinery/pkg/types"

// Path takes a POST of a [Request], and returns an [Answer].
const Path = "/logs/kept"

// ReleaseCommand and the ID of a cluster are the arguments with which the agent's program stops keeping that cluster's
// logs. uninstall runs it when no leader is left.
const ReleaseCommand = "release-logs"

// Pod is a pod whose logs a client keeps. The agent stores it in this form.
type Pod struct {
	// Cluster is the ID of the pod's Kubernetes cluster. Several can share a client.
	Cluster   string    `json:"cluster"`
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	UID       types.UID `json:"uid"`
	// Allocation is the ID of the pod's allocation on this client.
	Allocation string `json:"allocation"`
}

// Request changes for which pods a client keeps the logs.
type Request struct {
	Keep []Pod `json:"keep,omitempty"`
	// Release has pods that no longer exist.
	Release []types.UID `json:"release,omitempty"`
	// List, if set, is the ID of the cluster whose pods the answer must have.
	List string `json:"list,omitempty"`
}

// Answer is the state after a [Request].
type Answer struct {
	Pods []Pod `json:"pods,omitempty"`
	// Left has the released pods whose logs are still kept, with the IDs of their allocations that Nomad has not deleted.
	// While an allocation exists, its containers can run.
	Left map[types.UID][]string `json:"left,omitempty"`
}
