// Package scale measures nomad-kubelet with a large fleet. Kubernetes and Nomad's server are real, and the clients are
// simulated.
package scale
