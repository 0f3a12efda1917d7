// Package stats reports the resource usage of a virtual node, its pods and their containers, for the kubelet API's
// /stats/summary, /metrics/resource and /metrics/cadvisor.
//
// The package reads the usage on request, with one call to each client's agent. It caches the result for [Interval].
//
// # Counters
//
// The CPU counter of a container starts at zero each time the container starts. The counter of a pod keeps growing when
// its containers restart, like the counter of a pod's cgroup. The usage of the node is the total usage of its Nomad
// clients, including processes outside of pods. The node's counter starts at zero when nomad-kubelet starts. The
// counters never decrease otherwise, even if clients join or leave.
//
// If a read fails, the package reports the last value with its original timestamp. [Keep] limits how long it does this.
package stats
