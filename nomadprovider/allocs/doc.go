// Package allocs caches what Nomad runs for a Kubernetes cluster: the jobs of pods and of their ephemeral containers,
// the allocations of these jobs, and the reason if Nomad cannot place a job.
//
// The cache lists the jobs of each Nomad namespace and then follows the event stream. It reports the UID of each
// changed pod to package pods. It ignores jobs whose IDs do not start with one of this cluster's prefixes.
package allocs
