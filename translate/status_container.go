package translate

import (
	"cmp"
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
	reportResources(&st, c, &prev)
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
	if !ts.StartedAt.IsZero() && !(v.facts.Starting[task] && prev.ContainerID == "") {
		st.ContainerID = ContainerID(v.alloc.ID, task)
		if n := int32(v.restarts(task, ts)); n > st.RestartCount {
			st.RestartCount = n
		}
	}
	st.State = v.state(c, ts, st.ContainerID, init)
	last := v.pastTermination(c, ts, endBeforeRun(ts), st.ContainerID, prev)
	switch {
	case st.State.Terminated != nil:
		if st.State.Terminated.ContainerID == "" {
			st.State.Terminated.ContainerID = st.ContainerID
		}
		keepTermination(&st, prev, ts)
		// st.State holds the newest exit, so st.LastTerminationState gets the second newest. Use Nomad's events,
		// because the previous status may have missed an exit.
		if former := v.pastTermination(c, ts, secondLastEnd(ts), st.ContainerID, prev); former != nil {
			st.LastTerminationState = corev1.ContainerState{Terminated: former}
		}
	case last != nil:
		st.LastTerminationState = corev1.ContainerState{Terminated: last}
	case prev.State.Terminated != nil:
		st.LastTerminationState = prev.State
	}
	if st.State.Running != nil {
		p, probed := v.facts.Probes[task]
		*st.Started = !probed || p.Started
		st.Ready = (!init || Sidecar(c)) && (!probed || p.Started && p.Ready)
		st.ImageID = cmp.Or(v.facts.Images[task], st.ImageID, st.Image)
	}
	// The kubelet sets Ready to true for an init container that has exited with code 0. Sidecars are an exception
	// (pkg/kubelet/prober/prober_manager.go, UpdatePodStatus).
	if init && !Sidecar(c) && st.State.Terminated != nil && st.State.Terminated.ExitCode == 0 {
		st.Ready = true
	}
	return st
}

// restarts returns the container's restart count, as the kubelet counts it. Nomad's count is higher: it includes a
// restart that is only planned, and the failed attempts before the first start.
func (v *view) restarts(task string, ts *api.TaskState) uint64 {
	n := v.restartedExits(task, ts)
	if n > 0 && (ts.State == taskPending || ts.State == taskDead && RestartDue(ts)) {
		n--
	}
	return n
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

// restartedExits counts the container's exits that led to a restart. Failed starts do not count.
func (v *view) restartedExits(task string, ts *api.TaskState) uint64 {
	return ts.Restarts - min(ts.Restarts, v.facts.StartFailures[task])
}

// keepTermination reuses State.Terminated of the previous status, if the new status describes the same exit. The
// previous status can have more details, because Nomad keeps only the last ten events.
func keepTermination(st *corev1.ContainerStatus, prev corev1.ContainerStatus, ts *api.TaskState) {
	was, is := prev.State.Terminated, st.State.Terminated
	sameRun := was != nil && prev.RestartCount == st.RestartCount && was.StartedAt.Equal(&is.StartedAt)
	if sameRun && was.ContainerID == is.ContainerID && (LastEnd(ts) == nil || sameCode(was, is)) {
		st.State.Terminated = was
	}
}

// sameCode reports whether an earlier status and a Nomad event have matching exit codes.
func sameCode(status, event *corev1.ContainerStateTerminated) bool {
	// When a VM's command fails, qemu rounds the exit code up to an odd number. For example, the status has 2, but
	// Nomad's event has 3. See [ParseVMExit].
	return status.ExitCode == event.ExitCode || status.ExitCode != 0 && status.ExitCode|1 == event.ExitCode
}

// pastTermination converts a Nomad exit event into a value for LastTerminationState. It returns nil if e is nil.
func (v *view) pastTermination(
	c *corev1.Container, ts *api.TaskState, e *api.TaskEvent, id string, prev corev1.ContainerStatus,
) *corev1.ContainerStateTerminated {
	t := v.terminationBy(c, ts, e, id)
	if t == nil || ts.State != taskRunning && v.facts.Messages[TaskName(c.Name)].End == e.Time {
		return t // no exit, or the latest exit, whose message is known
	}
	// Nomad's event lacks the termination message and a VM's exact exit code. Copy both from the previous status, if
	// that status describes the same exit.
	for _, was := range []*corev1.ContainerStateTerminated{prev.State.Terminated, prev.LastTerminationState.Terminated} {
		sameExit := was != nil && was.FinishedAt.Equal(&t.FinishedAt) && was.ContainerID == id && sameCode(was, t)
		if sameExit && t.Message == "" {
			t.Message, t.ExitCode = was.Message, was.ExitCode
		}
	}
	return t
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

func (v *view) state(c *corev1.Container, ts *api.TaskState, id string, init bool) corev1.ContainerState {
	if v.facts.Retrying {
		if e := lastEvent(ts, startFailures...); e != nil {
			return corev1.ContainerState{Waiting: startFailure(c, e, v.facts.FailedStarts)}
		}
		return corev1.ContainerState{Waiting: v.notStarted(init)}
	}
	switch ts.State {
	case taskRunning:
		if v.facts.Starting[TaskName(c.Name)] {
			return corev1.ContainerState{Waiting: v.notStarted(init)}
		}
		return corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metaTime(ts.StartedAt)}}
	case taskDead:
		return corev1.ContainerState{Terminated: v.ended(c, ts, id)}
	}
	// The task is "pending". If the container has exited, report the exit or the back-off. Otherwise, report why it has
	// not started.
	failure := lastEvent(ts, append([]string{api.TaskTerminated}, startFailures...)...)
	if t := v.termination(c, ts, id); t != nil && failure.Type == api.TaskTerminated {
		if v.pod.DeletionTimestamp != nil || !RestartsAfter(v.pod, c, init, t.ExitCode) ||
			v.restartedExits(TaskName(c.Name), ts) <= 1 {
			return corev1.ContainerState{Terminated: t}
		}
		return v.crashLoop(c)
	}
	if failure != nil {
		return corev1.ContainerState{Waiting: startFailure(c, failure, ts.Restarts)}
	}
	return corev1.ContainerState{Waiting: v.notStarted(init)}
}

// ended returns the terminated state of a task that Nomad will not restart.
func (v *view) ended(c *corev1.Container, ts *api.TaskState, id string) *corev1.ContainerStateTerminated {
	if t := v.termination(c, ts, id); t != nil {
		return t
	}
	return neverRan(ts, id)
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
