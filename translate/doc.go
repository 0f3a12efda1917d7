// Package translate translates a Kubernetes pod into a Nomad job, and the state of the job's allocation into a pod
// status.
//
// The functions are pure. They get all inputs as arguments. They open no connections, read no clock and write no logs.
//
// The package never sees the values of ConfigMaps and Secrets, so it cannot put a secret into a job by mistake. It sees
// only their keys, and returns references ([Item]). The caller resolves them. With [LayoutVersion], the environment and
// registry credentials of containers go into a Nomad Variable. The files of volumes and all values for VMs go to the
// agent ([Files]).
//
// # The job
//
// A pod is a job with one group ([GroupName]) and count 1. Each container is a task of the same name. The job is
// registered once and never updated, because Nomad replaces the allocation for nearly every change. Values that can
// change while the pod runs are not in the job.
//
// An ephemeral container has a job of its own ([EphemeralJob]).
//
// # The Nomad Variable of a job
//
// Only a job with [LayoutVersion] has a Variable. With [LayoutInputs], all values go to the agent.
//
// The Variable's path is nomad/jobs/ID, where ID is the job's ID. Each environment value or registry credential is one
// entry, encoded in base64.
//
// # Unsupported fields
//
// A pod with an unsupported field gets an error that names the field. docs/reference/pod-fields.md lists the support
// for each field of PodSpec. A test fails if the page lacks a field.
package translate
