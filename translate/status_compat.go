package translate

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// This file remains for other programs (docs/reference/compatibility.md). It derives a container's status from Nomad's
// events alone, and so takes a sleeper for the container. nomad-kubelet sets [Facts.Records] for each task, and never
// gets here.

// Message is the termination message of a container.
type Message struct {
	End  int64 // time of Nomad's Terminated event, in nanoseconds
	Text string
	// Code is the exit code of a VM's command. If it is nil, Status uses the exit code of Nomad's Terminated event.
	Code *int32
}

// fromEvents completes the status of a container without a record. st has the values of the previous status.
func (v *view) fromEvents(
	c *corev1.Container, st, prev corev1.ContainerStatus, ts *api.TaskState, init bool,
) corev1.ContainerStatus {
	task := TaskName(c.Name)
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

// ephemeralFromEvents completes the status of an ephemeral container that has started, and has no record.
func (v *view) ephemeralFromEvents(c *corev1.Container, st *corev1.ContainerStatus, ts *api.TaskState) {
	task := TaskName(c.Name)
	st.ContainerID = ContainerID(v.alloc.ID, task)
	if ts.State != taskRunning || v.alloc.ClientTerminalStatus() {
		st.State = corev1.ContainerState{Terminated: v.ended(c, ts, st.ContainerID)}
		return
	}
	st.ImageID = cmp.Or(v.facts.Images[task], c.Image)
	st.State = corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metaTime(ts.StartedAt)}}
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

// endBeforeRun returns the task's latest exit event, or nil. For a running task, it returns the last exit before the
// current run.
func endBeforeRun(ts *api.TaskState) *api.TaskEvent {
	for _, e := range slices.Backward(ts.Events) {
		if e.Type == api.TaskTerminated && (ts.State != taskRunning || e.Time < ts.StartedAt.UnixNano()) {
			return e
		}
	}
	return nil
}

// secondLastEnd returns the event of the exit before the last one, or nil if there is none.
func secondLastEnd(ts *api.TaskState) *api.TaskEvent {
	last := LastEnd(ts)
	for _, e := range slices.Backward(ts.Events) {
		if e.Type == api.TaskTerminated && e != last {
			return e
		}
	}
	return nil
}

// termination returns the last termination of a container.
func (v *view) termination(c *corev1.Container, ts *api.TaskState, id string) *corev1.ContainerStateTerminated {
	return v.terminationBy(c, ts, LastEnd(ts), id)
}

// terminationBy converts the Nomad exit event e into the container's terminated state. It returns nil if e is nil.
func (v *view) terminationBy(
	c *corev1.Container, ts *api.TaskState, e *api.TaskEvent, id string,
) *corev1.ContainerStateTerminated {
	if e == nil {
		return nil
	}
	t := &corev1.ContainerStateTerminated{
		ExitCode:    ExitCode(e),
		FinishedAt:  metaTime(time.Unix(0, e.Time)),
		ContainerID: id,
	}
	// Prefer ts.StartedAt, because the status showed that time while the container was running. The Started event has a
	// slightly different time.
	if !ts.StartedAt.IsZero() && ts.StartedAt.UnixNano() <= e.Time {
		t.StartedAt = metaTime(ts.StartedAt)
	} else if start := startBefore(ts, e.Time); start != nil {
		t.StartedAt = metaTime(time.Unix(0, start.Time))
	}
	if m := v.facts.Messages[TaskName(c.Name)]; m.End == e.Time {
		t.Message = m.Text
		if m.Code != nil {
			t.ExitCode = *m.Code
		}
	}
	t.Reason = exitReason(t, e.Details[assume.DetailOOMKilled] == "true")
	return t
}

func startBefore(ts *api.TaskState, when int64) *api.TaskEvent {
	for i := len(ts.Events) - 1; i >= 0; i-- {
		if e := ts.Events[i]; e.Type == api.TaskStarted && e.Time <= when {
			return e
		}
	}
	return nil
}

// ParseVMExit is [vmspec.ParseExit].
func ParseVMExit(qemuCode int32, report string) (code *int32, message string) {
	return vmspec.ParseExit(qemuCode, report)
}
