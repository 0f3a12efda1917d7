// Package pods reconciles pods: it registers their Nomad jobs, and reports the state of the jobs as pod status.
//
// There is one queue, and its key is the pod's UID. Reconciliation is level-triggered: each pass looks at the current
// state of the pod, its job and its allocation, and takes the next step. Timers and event handlers only add the UID to
// the queue. The handlers watch pods, the objects that pods refer to, and allocations. After a restart, nomad-kubelet
// reconciles every pod once.
//
// No other package writes pod status or the jobs of pods. This package registers a job only if the job does not exist,
// and never updates one.
package pods
