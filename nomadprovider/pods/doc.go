// Package pods reconciles pods: it registers their Nomad jobs, and reports the state of the jobs as pod status.
//
// There is one queue, and its key is the pod's UID. Reconciliation is level-triggered. Timers and event handlers only
// add the UID to the queue. The handlers watch pods, the objects that pods refer to, and allocations. After a restart,
// nomad-kubelet reconciles every pod once.
//
// A pass (reconcile.go) observes the pod once, lets the pure function pass.Decide choose a step, and takes that step.
// Each step is a type with only its own dependencies and memory (wire.go). Its files begin with its name.
//
// No other package writes pod status or the jobs of pods. A job with containers is registered only if it does not
// exist, and never changes. Only the job that reserves the growth of a resized pod does.
package pods
