package translate

import (
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Facts has the inputs for [Status] that are neither in the pod nor in its Nomad allocation.
type Facts struct {
	Now time.Time
	Addresses
	// Records has the runs of the containers, by task. For a task without an entry, Status decodes Nomad's events, with
	// the help of StartFailures and Messages.
	Records map[string]Record
	// StartFailures counts, by task, the failed attempts before the first successful start, such as failed image
	// pulls. Nomad counts these attempts as restarts, but Status does not.
	//
	// Deprecated: Set Records.
	StartFailures map[string]uint64
	// Backoff is the current back-off of a task that waits for its next start.
	Backoff map[string]time.Duration
	// Starting is the set of running tasks whose postStart hook has not ended. Their containers are reported as
	// waiting, as on a kubelet.
	Starting map[string]bool
	// Images has the image IDs of the running containers, by task, as far as they are known.
	Images map[string]string
	// Messages are the termination messages, by task.
	//
	// Deprecated: Set Records.
	Messages map[string]Message
	// Probes are the results of the probes, by task. A running container without an entry counts as started and ready.
	Probes map[string]ProbeState
	// Ephemeral is the information about ephemeral containers, by name.
	Ephemeral map[string]EphemeralFacts
	// Retrying is true if the job failed before any container started, and nomad-kubelet will replace the job.
	Retrying bool
	// FailedStarts counts the failed attempts to start the pod. Each attempt uses a new job.
	FailedStarts uint64
	// Unplaced is Nomad's reason why no client can run the pod. It is empty if Nomad has placed the pod or has not
	// tried yet.
	Unplaced string
	// Held has the state of each container that waits for its image or its environment, by task.
	Held map[string]*corev1.ContainerStateWaiting
	// Resize has the sizes of the containers. If it is zero, they keep those of the last status.
	Resize podsize.State
	// Waiting, if set, is the state of all containers that have not started. An example is CreateContainerConfigError.
	Waiting *corev1.ContainerStateWaiting
}

// Addresses has the inputs for [PodIP] that are neither in the pod nor in its Nomad allocation.
type Addresses struct {
	// HostIP is the address of the Nomad client that runs the allocation.
	HostIP string
	// HostNetwork is true if the virtual node has the setting "network: host".
	HostNetwork bool
}

const (
	// ConditionPlaced reports whether Nomad has found a client for the pod.
	ConditionPlaced corev1.PodConditionType = Domain + "/Placed"

	reasonCreating     = "ContainerCreating"
	reasonInitializing = "PodInitializing"
	reasonCrashLoop    = "CrashLoopBackOff"
	reasonCompleted    = "Completed"
	reasonError        = "Error"
	reasonStartError   = "StartError"
	reasonAllocFailed  = "NomadAllocationFailed"

	taskPending = "pending"
	taskRunning = "running"
	taskDead    = "dead"
)

// startFailures are the types of events for a task that could not be started.
var startFailures = []string{
	api.TaskDriverFailure, api.TaskSetupFailure, api.TaskFailedValidation, api.TaskArtifactDownloadFailed,
	assume.HookFailed,
}

// IsStartFailure reports whether the event means that a task could not be started.
func IsStartFailure(e *api.TaskEvent) bool {
	return slices.Contains(startFailures, e.Type) && !IsAliasMissing(e)
}

// IsAliasMissing reports whether the event means that Nomad has not found the [runtimespec.Alias] of an image. That is
// no failure of the pod: the agent has yet to create the alias.
func IsAliasMissing(e *api.TaskEvent) bool {
	message := eventMessage(e)
	return e.Type == api.TaskDriverFailure && assume.PullFailed.In(message) &&
		strings.Contains(message, runtimespec.AliasRepository)
}

// ContainerID returns the container ID for a pod's status: nomad://<allocation>/<task>. The ID of a
// restarted container has one more part, the restart count.
func ContainerID(allocID, task string) string { return "nomad://" + allocID + "/" + task }

// AllocID extracts the allocation ID from the container IDs in a pod's status. It returns "" if there is none.
func AllocID(status *corev1.PodStatus) string {
	for _, list := range [][]corev1.ContainerStatus{status.InitContainerStatuses, status.ContainerStatuses} {
		for i := range list {
			if id := ContainerAlloc(list[i].ContainerID); id != "" {
				return id
			}
		}
	}
	return ""
}

// ContainerAlloc extracts the allocation ID from a [ContainerID]. It returns "" if containerID has another format.
func ContainerAlloc(containerID string) string {
	rest, _ := strings.CutPrefix(containerID, "nomad://")
	if id, _, ok := strings.Cut(rest, "/"); ok && rest != containerID {
		return id
	}
	return ""
}

// Status computes what a kubelet would report for the pod. It does not modify the pod. alloc is nil if the pod has no
// allocation.
//
// Nomad does not store the pod's start time, last states and restart counts. The result keeps these values from
// pod.Status, and also the conditions of other controllers.
func Status(pod *corev1.Pod, alloc *api.Allocation, f Facts) corev1.PodStatus {
	s := *pod.Status.DeepCopy()
	if s.StartTime == nil {
		t := metav1.NewTime(f.Now.Truncate(time.Second))
		s.StartTime = &t
	}
	s.ObservedGeneration = pod.Generation
	if s.QOSClass == "" {
		s.QOSClass = qosClass(pod)
	}
	setAddresses(&s, pod, alloc, f)
	v := view{pod: pod, alloc: alloc, facts: f}
	s.InitContainerStatuses = v.containers(pod.Spec.InitContainers, s.InitContainerStatuses, true)
	v.initialized = initialized(pod, &s)
	s.ContainerStatuses = v.containers(pod.Spec.Containers, s.ContainerStatuses, false)
	s.EphemeralContainerStatuses = EphemeralStatuses(pod, f)
	s.Phase = phase(pod, &s)
	runs := alloc != nil && !alloc.ClientTerminalStatus() && anyRunning(&s) || ephemeralRuns(&s)
	if isTerminal(s.Phase) && !isTerminal(pod.Status.Phase) && runs {
		// Keep the previous phase until all containers have stopped. In a terminal phase, no container may run
		// (pkg/kubelet/status/status_manager.go, mergePodStatus).
		if s.Phase = pod.Status.Phase; s.Phase == "" {
			s.Phase = corev1.PodPending
		}
	}
	if !isTerminal(pod.Status.Phase) && stoppedByNomad(pod, alloc) {
		s.Phase, s.Reason, s.Message = corev1.PodFailed, reasonAllocFailed, allocFailure(alloc)
	}
	if alloc != nil && s.Phase == corev1.PodFailed && s.Reason == "" && !anyStarted(&s) {
		s.Reason, s.Message = reasonAllocFailed, allocFailure(alloc)
	}
	setConditions(&s, pod, alloc, f)
	setResize(&s, pod, f.Resize, metav1.NewTime(f.Now.Truncate(time.Second)))
	return s
}

// Finished reports whether the main containers of the pod have ended and will not restart. Sidecars may still run.
func Finished(pod *corev1.Pod, s *corev1.PodStatus) bool { return isTerminal(phase(pod, s)) }

func isTerminal(p corev1.PodPhase) bool { return p == corev1.PodSucceeded || p == corev1.PodFailed }

func setAddresses(s *corev1.PodStatus, pod *corev1.Pod, alloc *api.Allocation, f Facts) {
	if alloc == nil {
		return
	}
	if f.HostIP != "" {
		s.HostIP, s.HostIPs = f.HostIP, []corev1.HostIP{{IP: f.HostIP}}
	}
	// Keep the previous pod IPs if Nomad reports none.
	if ips := podIPs(pod, alloc, f.Addresses); len(ips) > 0 {
		s.PodIP, s.PodIPs = ips[0].IP, ips
	}
}

func podIPs(pod *corev1.Pod, alloc *api.Allocation, a Addresses) []corev1.PodIP {
	var ips []corev1.PodIP
	switch n := alloc.NetworkStatus; {
	case pod.Spec.HostNetwork || a.HostNetwork:
		ips = append(ips, corev1.PodIP{IP: a.HostIP})
	case n != nil:
		ips = append(ips, corev1.PodIP{IP: n.Address}, corev1.PodIP{IP: n.AddressIPv6})
	}
	return slices.DeleteFunc(ips, func(ip corev1.PodIP) bool { return ip.IP == "" })
}
