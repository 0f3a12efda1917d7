// Package bench measures nomad-kubelet with real components, in its own local cluster. For each figure it also measures
// a baseline in the same run on the same machine, mostly the same jobs registered with Nomad directly.
//
// Only make bench runs the benchmarks. They print a table and write .dev/bench.json. A missed goal is
// only reported, unless -strict is set: on a machine with other load, absolute times mean little, and only the ratio to
// the baseline is reliable.
//
// nomad-kubelet connects to Nomad through a proxy that counts its requests. The direct registrations do not use the
// proxy, so its overhead counts as that of nomad-kubelet.
package bench
