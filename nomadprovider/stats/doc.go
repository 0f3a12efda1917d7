// Package stats reports the resource usage of a virtual node, its pods and their containers, for the kubelet API's
// /stats/summary, /metrics/resource and /metrics/cadvisor.
//
// The package reads the usage on request, with one call to each client's agent. It caches the result for [Interval].
//
// # Counters
//
// There are three kinds of CPU counters:
//
//   - A container's CPU counter starts at zero each time the container starts.
//   - A pod's CPU counter keeps growing when its containers restart, like the counter of a pod's cgroup.
//   - The node's CPU counter starts at zero when nomad-kubelet starts. It does not decrease when clients join or leave.
//
// The node's usage is the total usage of its Nomad clients, including processes outside of pods.
//
// If a read fails, the package reports the last value with its original timestamp. [Keep] limits how long it does this.
package stats
