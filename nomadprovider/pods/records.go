package pods

import (
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The agent's record decides the status of a container. This file adds what the record lacks: an exit or an exit code
// that the agent has missed, and the exit code of qemu. Both come from Nomad's events.

const (
	// exitTimeout limits how long the pod's status waits for the details of an exit. The container is then reported as
	// running, but not ready.
	exitTimeout = 3 * time.Second
	// agentTimeout limits the wait for details that only the agent has. They cannot be added to a status later.
	agentTimeout = time.Minute
)

// container is what one reconcile pass knows about a container.
type container struct {
	spec  *corev1.Container
	task  string
	init  bool
	alloc *api.Allocation // an ephemeral container has its own
	// state is Nomad's state of the task. It is never nil.
	state *api.TaskState
	// status is the container's status in the pod.
	status corev1.ContainerStatus
	// run is the agent's record. found is false if there is none.
	run   agentapi.Run
	found bool
}

// record returns the input for a container's status. If patient is true, the record is pending while details from the
// agent are missing.
func (c *Controller) record(p *pass, k *container, patient bool) translate.Record {
	run := k.run.Run
	missed := lastExit(k.state, run.Started)
	if run.Started.IsZero() {
		t := k.status.State.Terminated
		if missed == nil || k.state.State != "dead" || k.found && k.status.ContainerID == "" ||
			t != nil && !translate.RestartsAfter(p.pod, k.spec, k.init, t.ExitCode) {
			return translate.Record{}
		}
		// The record is lost, or the agent is not connected.
		run.Start("", int(k.status.RestartCount), k.state.StartedAt)
		if r := k.status.State.Running; r != nil {
			run.Started = r.StartedAt.Time
		}
		// The agent's report can be older than the container, and only the agent knows whether a success is real.
		patient = patient && (!p.reported || translate.ExitCode(missed) == 0)
	}
	r := translate.Record{Run: int32(run.Restarts), Started: run.Started}
	if run.Running() && missed != nil {
		if r.Pending = patient; !patient {
			run.Ends = slices.Clone(run.Ends)
			run.End("", time.Unix(0, missed.Time))
			run.Last().Code = new(translate.ExitCode(missed))
		}
	}
	number := r.Run - int32(len(run.Ends))
	if !run.Running() {
		number++
	}
	for i, end := range run.Ends {
		exit, known := p.exitOf(k, end)
		exit.Run = number + int32(i)
		if i == len(run.Ends)-1 {
			known = known && (c.addOutput(p, k, &exit) || !patient)
			if !known && exit.Run >= k.status.RestartCount {
				r.Run, r.Started, r.Pending = exit.Run, exit.Started, true
				break
			}
		}
		r.Exits = append(r.Exits, exit)
	}
	return r
}

// exitOf converts the end of a run. known is false if Nomad has yet to report a part of the result.
func (p *pass) exitOf(k *container, end podruns.End) (exit translate.Exit, known bool) {
	exit = translate.Exit{
		Started: end.Started, Ended: end.Ended, Code: exitUnknown, OOMKilled: end.OOMKilled, Message: end.Message,
	}
	vm := p.driver == translate.DriverQemu
	i := slices.IndexFunc(k.state.Events, func(e *api.TaskEvent) bool { return isExit(e, end.Started) })
	if i >= 0 {
		e := k.state.Events[i]
		exit.Code, exit.OOMKilled = translate.ExitCode(e), end.OOMKilled || e.Details[assume.DetailOOMKilled] == "true"
	}
	if end.Code != nil && (!vm || i < 0) {
		exit.Code = *end.Code
	}
	if vm {
		exit.Code, exit.Message = vmExit(k.spec, exit.Code, end.Message)
	}
	// Only Docker reports an OOM kill to an old runtime. Nomad knows why it has interrupted a container.
	complete := !vm && end.Code != nil && !end.Interrupted && (*end.Code != exitUnknown || end.OOMKilled)
	// If Nomad has gone on without an event for the exit, it has missed the exit, too.
	passed := k.state.State == "dead" || k.alloc.ClientTerminalStatus() ||
		slices.ContainsFunc(k.state.Events, func(e *api.TaskEvent) bool {
			later := time.Unix(0, e.Time).Sub(end.Ended)
			return later > exitTimeout || later > 0 && e.Type == api.TaskRestarting
		})
	// Do not hide a new run if the exit code is known.
	return exit, complete || i >= 0 || passed || !vm && k.run.Started.After(end.Started) && end.Code != nil
}

// vmExit returns the result of a VM from qemu's exit code and the guest's report. A command has succeeded only if both
// say so, because qemu also exits with 0 after SIGTERM. A reported failure holds however qemu has ended.
func vmExit(spec *corev1.Container, qemuCode int32, report string) (code int32, message string) {
	for _, assumed := range []int32{qemuCode, qemuFailed} {
		if code, message := translate.ParseVMExit(assumed, report); code != nil {
			return *code, message
		}
	}
	if qemuCode == 0 && len(spec.Command)+len(spec.Args) > 0 {
		return exitUnknown, "The VM has ended without an exit code of its command"
	}
	return qemuCode, ""
}

// isExit reports whether an event is the exit of a container's real program after a given time.
func isExit(e *api.TaskEvent, after time.Time) bool {
	return e.Type == api.TaskTerminated && !time.Unix(0, e.Time).Before(after) &&
		translate.ExitCode(e) != runtimespec.WaitCode
}

// lastExit returns the newest event for which [isExit] holds, or nil.
func lastExit(ts *api.TaskState, after time.Time) *api.TaskEvent {
	for _, e := range slices.Backward(ts.Events) {
		if isExit(e, after) {
			return e
		}
	}
	return nil
}

// records returns the inputs for the statuses of the pod's containers, by task. If one is pending, `since` is how long
// that has lasted. Otherwise it is negative.
func (c *Controller) records(p *pass) (all map[string]translate.Record, since time.Duration) {
	now := c.Clock.Now()
	var begun time.Time
	if c.withState(p.pod.UID, func(s *podState) { begun = s.exitPending }); begun.IsZero() {
		begun = now
	}
	// The end of a deletion or a disruption does not wait for the agent.
	hurry := p.alloc != nil && p.alloc.ClientTerminalStatus() && (p.pod.DeletionTimestamp != nil || p.disrupted)
	all, since = map[string]translate.Record{}, -1
	var incomplete bool
	for i := range p.containers {
		k := &p.containers[i]
		if !k.found && p.reported && k.state.State == "running" && !k.alloc.ClientTerminalStatus() &&
			lastExit(k.state, time.Time{}) == nil { // after an exit, Nomad would count the sleeper as a restart
			continue // the agent is behind, so only Nomad knows this container
		}
		r := c.record(p, k, !hurry)
		if incomplete = incomplete || r.Pending; r.Pending && now.Sub(begun) >= agentTimeout {
			r = c.record(p, k, false)
		}
		if all[k.task] = r; r.Pending {
			since = now.Sub(begun)
		}
	}
	c.withState(p.pod.UID, func(s *podState) {
		if s.exitPending = begun; !incomplete {
			s.exitPending = time.Time{}
		}
	})
	return all, since
}

// exitDelay returns how long the pod's status must wait for the details of an exit, and when to look again afterwards.
// Both are 0 if no exit is pending.
func (c *Controller) exitDelay(p *pass) (delay, requeueAfter time.Duration) {
	_, since := c.records(p)
	if since < 0 {
		return 0, 0
	}
	return max(0, exitTimeout-since), max(exitTimeout, agentTimeout-since)
}

// interrupted returns a container that has exited with 0 only because something outside Kubernetes has stopped it, and
// that would count as a success. It returns nil if there is none.
func (c *Controller) interrupted(p *pass) *corev1.Container {
	if deadline := deadlineOf(p.pod, &p.pod.Status); !deadline.IsZero() && !c.Clock.Now().Before(deadline) {
		return nil
	}
	for i := range p.containers {
		k := &p.containers[i]
		if k.alloc != p.alloc || translate.RestartsAfter(p.pod, k.spec, k.init, 0) {
			continue
		}
		last := k.run.Last()
		if last != nil && last.Interrupted {
			if exit, known := p.exitOf(k, *last); known && exit.Code == 0 {
				return k.spec
			}
		}
		if (last == nil || k.run.Running()) && succeededAcrossRestart(k.state) {
			// The machine may have shut down. That is assumed if the agent does not report in time.
			if all, _ := c.records(p); len(all[k.task].Exits) > 0 && !all[k.task].Pending {
				return k.spec
			}
		}
	}
	return nil
}

// succeededAcrossRestart reports whether Nomad has seen exit code 0 only after a restart of the Nomad client. A client
// receives its tasks again at each start.
func succeededAcrossRestart(ts *api.TaskState) bool {
	exit := lastExit(ts, time.Time{})
	return exit != nil && translate.ExitCode(exit) == 0 && slices.ContainsFunc(ts.Events, func(e *api.TaskEvent) bool {
		return e.Type == api.TaskReceived && e.Time > ts.StartedAt.UnixNano() && e.Time <= exit.Time
	})
}
