package translate

import (
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// view has the inputs for computing the container statuses of one pod.
type view struct {
	pod         *corev1.Pod
	alloc       *api.Allocation
	facts       Facts
	initialized bool
}

func (v *view) containers(specs []corev1.Container, old []corev1.ContainerStatus, init bool) []corev1.ContainerStatus {
	if len(specs) == 0 {
		return nil
	}
	out := make([]corev1.ContainerStatus, 0, len(specs))
	for i := range specs {
		var prev corev1.ContainerStatus
		for j := range old {
			if old[j].Name == specs[i].Name {
				prev = old[j]
			}
		}
		out = append(out, v.container(&specs[i], prev, init))
	}
	return out
}

func (v *view) container(c *corev1.Container, prev corev1.ContainerStatus, init bool) corev1.ContainerStatus {
	task := TaskName(c.Name)
	if prev.State.Terminated != nil && isTerminal(v.pod.Status.Phase) {
		return prev // a terminal state does not change
	}
	st := corev1.ContainerStatus{
		Name: c.Name, Image: c.Image, ImageID: prev.ImageID, ContainerID: prev.ContainerID,
		RestartCount: prev.RestartCount, LastTerminationState: prev.LastTerminationState,
		Started: new(bool),
	}
	if prev.ContainerID != "" && prev.Image != "" {
		// A running container keeps its image, even if the pod's spec has changed.
		st.Image = prev.Image
	}
	var ts *api.TaskState
	if v.alloc != nil {
		ts = v.alloc.TaskStates[task]
	}
	if r, ok := v.facts.Records[task]; ok && v.alloc != nil {
		return v.recorded(c, st, prev, r, ts, init)
	}
	if ts == nil {
		// Keep the last status if Nomad no longer reports the task.
		if prev.ContainerID != "" && v.facts.Waiting == nil || prev.State.Terminated != nil {
			return prev
		}
		st.State.Waiting = v.notStarted(init)
		return st
	}
	return v.fromEvents(c, st, prev, ts, init)
}

// RestartDue reports whether Nomad has planned a restart that has not happened yet.
func RestartDue(ts *api.TaskState) bool {
	for _, e := range slices.Backward(ts.Events) {
		switch e.Type {
		case api.TaskStarted:
			return false
		case api.TaskRestarting:
			return true
		}
	}
	return false
}

func (v *view) notStarted(init bool) *corev1.ContainerStateWaiting {
	if v.facts.Waiting != nil {
		return v.facts.Waiting.DeepCopy()
	}
	if !init && len(v.pod.Spec.InitContainers) > 0 && !v.initialized || init && v.alloc != nil {
		return &corev1.ContainerStateWaiting{Reason: reasonInitializing}
	}
	return &corev1.ContainerStateWaiting{Reason: reasonCreating}
}

// neverRan returns the terminated state of a task that has ended without an exit.
func neverRan(ts *api.TaskState, id string) *corev1.ContainerStateTerminated {
	t := &corev1.ContainerStateTerminated{
		ExitCode: 137, Reason: reasonError, ContainerID: id,
		StartedAt: metaTime(ts.StartedAt), FinishedAt: metaTime(ts.FinishedAt),
	}
	if e := lastEvent(ts, startFailures...); e != nil {
		// The kubelet's exit code and reason for a container that could not be started.
		t.ExitCode, t.Reason, t.Message = runtimespec.StartErrorCode, reasonStartError, eventMessage(e)
	} else if n := len(ts.Events); n > 0 {
		t.Message = eventMessage(ts.Events[n-1])
	}
	return t
}

// RestartsAfter reports whether the kubelet restarts the container after it has exited with the given code
// (pkg/api/v1/pod/util.go, ContainerShouldRestart; KEP-5307).
func RestartsAfter(pod *corev1.Pod, c *corev1.Container, init bool, code int32) bool {
	for _, r := range c.RestartPolicyRules {
		if r.Action != corev1.ContainerRestartRuleActionRestart || r.ExitCodes == nil {
			continue
		}
		if slices.Contains(r.ExitCodes.Values, code) == (r.ExitCodes.Operator == corev1.ContainerRestartRuleOnExitCodesOpIn) {
			return true
		}
	}
	policy := pod.Spec.RestartPolicy
	if policy == "" {
		policy = corev1.RestartPolicyAlways
	}
	if c.RestartPolicy != nil {
		policy = corev1.RestartPolicy(*c.RestartPolicy)
	} else if init && policy == corev1.RestartPolicyAlways {
		policy = corev1.RestartPolicyOnFailure
	}
	return policy == corev1.RestartPolicyAlways || policy == corev1.RestartPolicyOnFailure && code != 0
}

func waiting(reason, message string) corev1.ContainerState {
	return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
}
