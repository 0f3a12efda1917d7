package translate

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// Record is what the agent on the Nomad client knows about the runs of a container. The runs have the numbers 0, 1 and
// so on. The zero value means that the container has not started, or that its record is lost.
type Record struct {
	// Run is the number of the latest run, and so the restart count.
	Run int32
	// Started is when the latest run has started.
	Started time.Time
	// Image is the name of the latest run's image, or empty if that is unknown.
	Image string
	// Exits are the most recent exits, oldest first.
	Exits []Exit
	// Pending is true if the latest run has ended, but its [Exit] is not known yet.
	Pending bool
}

// Exit is the end of one run of a container.
type Exit struct {
	Run            int32
	Started, Ended time.Time
	Code           int32
	// OOMKilled is true if the kernel has killed a process of the container for lack of memory.
	OOMKilled bool
	Message   string
	// Replaced is true if the container was stopped for a new image. It starts again, whatever its restart policy.
	Replaced bool
}

// ExitOf returns the exit of a run, or nil if the record has none.
func (r *Record) ExitOf(run int32) *Exit {
	if i := slices.IndexFunc(r.Exits, func(e Exit) bool { return e.Run == run }); i >= 0 {
		return &r.Exits[i]
	}
	return nil
}

// recorded completes the status of a container from its record. st has the values of the previous status. Nomad's task
// state, which can be nil, only says why the container does not start.
func (v *view) recorded(
	c *corev1.Container, st, prev corev1.ContainerStatus, r Record, ts *api.TaskState, init bool,
) corev1.ContainerStatus {
	task := TaskName(c.Name)
	switch was := prev.State.Terminated; {
	case r.Started.IsZero() && prev.ContainerID == "":
		st.State = v.beforeStart(c, ts, init)
		return st
	case r.Started.IsZero():
		return prev
	case r.Pending && prev.ContainerID != "" && prev.RestartCount >= r.Run && prev.State.Running == nil:
		return prev // an earlier process has reported the exit
	case r.ExitOf(r.Run) == nil && r.Run <= prev.RestartCount && was != nil && was.StartedAt.Unix() == r.Started.Unix():
		return prev // the record is older than the status
	case r.Run > prev.RestartCount && was != nil:
		st.LastTerminationState = prev.State
	}
	st.ContainerID, st.RestartCount = v.runID(task, prev, r.Run, r.Started), max(prev.RestartCount, r.Run)
	st.Image = cmp.Or(r.Image, st.Image)
	st.ImageID = cmp.Or(v.facts.Images[task], st.ImageID, st.Image)
	if last := v.exit(c, prev, r.ExitOf(r.Run-1)); last != nil {
		st.LastTerminationState = corev1.ContainerState{Terminated: last}
	}
	exit := v.exit(c, prev, r.ExitOf(r.Run))
	if exit == nil {
		if !v.countsAsRunning(task, r, prev) {
			if prev.ContainerID == "" && v.facts.Starting[task] {
				st.ContainerID, st.ImageID = "", ""
			}
			st.State.Waiting = v.notStarted(init)
			return st
		}
		st.State.Running = &corev1.ContainerStateRunning{StartedAt: metaTime(r.Started)}
		p, probed := v.facts.Probes[task]
		*st.Started = !probed || p.Started
		st.Ready = !r.Pending && (!init || Sidecar(c)) && (!probed || p.Started && p.Ready)
		return st
	}
	dead := ts == nil && v.alloc.ClientTerminalStatus() || ts != nil && ts.State == taskDead
	replaced := r.ExitOf(r.Run).Replaced
	restarts := !dead && v.pod.DeletionTimestamp == nil && (replaced || RestartsAfter(v.pod, c, init, exit.ExitCode))
	switch failure := failedStart(ts, r.Started); {
	case restarts && v.facts.Held[task] != nil:
		st.State.Waiting = v.facts.Held[task]
	case restarts && failure != nil:
		st.State.Waiting = startFailure(c, failure, ts.Restarts)
	case restarts && replaced:
		st.State = waiting(reasonCreating, "")
	case restarts && v.facts.Backoff[task] > 0:
		st.State = v.crashLoop(c)
	default:
		st.State.Terminated = exit
		st.Ready = init && !Sidecar(c) && exit.ExitCode == 0
		return st
	}
	st.LastTerminationState = corev1.ContainerState{Terminated: exit}
	return st
}

// countsAsRunning reports whether the latest run, which has no exit yet, has the state "running". One that is known to
// have ended only keeps that state, because its program may never have run.
func (v *view) countsAsRunning(task string, r Record, prev corev1.ContainerStatus) bool {
	return !v.facts.Starting[task] && (!r.Pending || prev.State.Running != nil && prev.RestartCount >= r.Run)
}

// beforeStart returns the state of a container that has never started.
func (v *view) beforeStart(c *corev1.Container, ts *api.TaskState, init bool) corev1.ContainerState {
	switch failure := failedStart(ts, time.Unix(0, 0)); {
	case v.facts.Held[TaskName(c.Name)] != nil:
		return corev1.ContainerState{Waiting: v.facts.Held[TaskName(c.Name)]}
	case failure != nil && v.facts.Retrying:
		return corev1.ContainerState{Waiting: startFailure(c, failure, v.facts.FailedStarts)}
	case failure != nil && ts.State == taskDead:
		return corev1.ContainerState{Terminated: neverRan(ts, "")}
	case failure != nil:
		return corev1.ContainerState{Waiting: startFailure(c, failure, ts.Restarts)}
	}
	return corev1.ContainerState{Waiting: v.notStarted(init)}
}

// failedStart returns the event of Nomad's latest attempt to start a task, if it has failed after a given time.
func failedStart(ts *api.TaskState, after time.Time) *api.TaskEvent {
	if ts == nil {
		return nil
	}
	e := lastEvent(ts, append([]string{api.TaskStarted}, startFailures...)...)
	if e == nil || !IsStartFailure(e) || e.Time < after.UnixNano() {
		return nil
	}
	// After a CSI plugin has failed, Nomad may still try to start the task. Only the first event has the plugin's error.
	if cause := lastEvent(ts, api.TaskSetupFailure); cause != nil && assume.NoCSIMount.In(eventMessage(e)) {
		return cause
	}
	return e
}

// runID returns the container ID of a run: [ContainerID], followed by a slash and the run's number after a restart. A
// run keeps the ID that the previous status has for it, because the first release gave all runs the same ID.
func (v *view) runID(task string, prev corev1.ContainerStatus, run int32, started time.Time) string {
	last := prev.LastTerminationState.Terminated
	switch {
	case run == prev.RestartCount && prev.ContainerID != "":
		return prev.ContainerID
	case run == prev.RestartCount-1 && last != nil && last.StartedAt.Unix() == started.Unix():
		return last.ContainerID
	case run == 0:
		return ContainerID(v.alloc.ID, task)
	}
	return ContainerID(v.alloc.ID, task) + "/" + strconv.Itoa(int(run))
}

// exit converts an exit, or returns nil for nil. An exit that the previous status has reported does not change.
func (v *view) exit(c *corev1.Container, prev corev1.ContainerStatus, e *Exit) *corev1.ContainerStateTerminated {
	if e == nil {
		return nil
	}
	t := &corev1.ContainerStateTerminated{
		ContainerID: v.runID(TaskName(c.Name), prev, e.Run, e.Started), StartedAt: metaTime(e.Started),
		FinishedAt: metaTime(e.Ended), ExitCode: e.Code, Message: e.Message,
	}
	for _, was := range []*corev1.ContainerStateTerminated{prev.State.Terminated, prev.LastTerminationState.Terminated} {
		if was != nil && was.ContainerID == t.ContainerID && was.StartedAt.Equal(&t.StartedAt) {
			return was
		}
	}
	t.Reason = exitReason(t, e.OOMKilled)
	return t
}

func (v *view) crashLoop(c *corev1.Container) corev1.ContainerState {
	return waiting(reasonCrashLoop, fmt.Sprintf("back-off %s restarting failed container=%s pod=%s_%s(%s)",
		v.facts.Backoff[TaskName(c.Name)], c.Name, v.pod.Name, v.pod.Namespace, v.pod.UID))
}
