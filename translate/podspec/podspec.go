// Package podspec describes a container for the agent on a Nomad client. The agent uses the description to run the
// container's hooks and probes, and to stop the container.
package podspec

import corev1 "k8s.io/api/core/v1"

// Container holds the hooks, probes and stop settings of one container.
type Container struct {
	Name      string                   `json:"name"`
	PostStart *corev1.LifecycleHandler `json:"postStart,omitempty"`
	PreStop   *corev1.LifecycleHandler `json:"preStop,omitempty"`
	Liveness  *corev1.Probe            `json:"liveness,omitempty"`
	Readiness *corev1.Probe            `json:"readiness,omitempty"`
	Startup   *corev1.Probe            `json:"startup,omitempty"`
	// Ports are the named ports, which probes and hooks can refer to.
	Ports map[string]int32 `json:"ports,omitempty"`
	// StopSignal is the signal that stops the container, empty for SIGTERM.
	StopSignal string `json:"stopSignal,omitempty"`
	// Grace is the termination grace period in seconds.
	Grace int64 `json:"grace"`
	// Sidecar is the position of a sidecar in the start order, counted from 1. It is 0 for other containers.
	Sidecar int `json:"sidecar,omitempty"`
	// Restarts is true for a container that is restarted after a failure.
	Restarts bool `json:"restarts,omitempty"`
	// HostNetwork is true for a container in the network namespace of its client.
	HostNetwork bool `json:"hostNetwork,omitempty"`
}
