package podview

import (
	"cmp"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const (
	ExitUnknown = 137             // the kubelet's exit code if the real one is unknown
	qemuFailed  = 1               // qemu's exit code after an error
	eventDelay  = 3 * time.Second // the most that Nomad needs to notice an exit
)

// record completes the agent's record with the exit that only Nomad has seen, if there is one.
func (k *Container) record() (r translate.Record, interrupted bool) {
	run, patient := k.Run.Run, !k.in.Impatient && k.in.Driver != translate.DriverMock
	missed := lastExit(k.nomad, run.Started)
	likely, certain := k.endsUnrecordedRun(missed)
	if certain {
		// The number is a lower bound. Only the agent knows whether a success is real.
		run.Start("", max(int(k.status.RestartCount), run.Restarts+min(len(run.Ends), 1)), k.nomad.StartedAt)
		if s := k.status.State.Running; s != nil && len(run.Ends) == 0 {
			run.Started = s.StartedAt.Time
		}
		patient = patient && (!k.in.Reported || k.found || translate.ExitCode(missed) == 0)
	}
	r = translate.Record{Run: int32(run.Restarts), Started: run.Started, Image: run.ImageName, Pending: likely && patient}
	if run.Running() && missed != nil {
		if r.Pending = patient; !patient {
			run.Ends = slices.Clone(run.Ends)
			run.End("", time.Unix(0, missed.Time))
			run.Last().Code, run.Last().Interrupted = new(translate.ExitCode(missed)), k.disturbedBefore(missed)
		}
	}
	number := r.Run - int32(len(run.Ends))
	if !run.Running() {
		number++
	}
	for i, end := range run.Ends {
		exit, known := k.exitOf(end)
		exit.Run = number + int32(i)
		if i == len(run.Ends)-1 {
			// A replaced container whose task is over has not done its work either.
			interrupted = known && exit.Code == 0 && (end.Interrupted || run.Replaced() && k.nomad.State == taskDead)
			if log, stderr := k.Outputs(exit); (!known || patient && (log || stderr)) && exit.Run >= k.status.RestartCount {
				r.Run, r.Started, r.Pending = exit.Run, exit.Started, true
				break
			}
		}
		r.Exits = append(r.Exits, exit)
	}
	return r, interrupted
}

// endsUnrecordedRun reports whether the last exit of a task belongs to a run that the record lacks.
func (k *Container) endsUnrecordedRun(e *api.TaskEvent) (likely, certain bool) {
	t := k.status.State.Terminated
	last, ended := k.LastExit()
	switch {
	case e == nil || k.Run.Running() || k.nomad.State != taskDead, !ended && t != nil && k.Final(t.ExitCode):
		return false, false
	case !ended && (k.Ephemeral || !k.found || k.status.ContainerID != ""):
		return true, true
	}
	// A sleeper can be killed, but it succeeds only after a recorded success. A waiting qemu can do both.
	likely = translate.ExitCode(e) == 0 &&
		(!ended || (last.Replaced || last.Code != 0 && !k.Final(last.Code)) && k.nomad.StartedAt.After(last.Ended))
	return likely, likely && k.in.Driver == translate.DriverDocker
}

// Final reports whether the container does not restart after an exit code.
func (k *Container) Final(code int32) bool {
	return k.Ephemeral || !translate.RestartsAfter(k.in.Pod, k.Spec, k.Init, code)
}

// disturbedBefore reports whether Nomad has stopped the run that an exit ends, or whether its machine may have shut
// down. A Nomad client receives its tasks again at each start.
func (k *Container) disturbedBefore(exit *api.TaskEvent) bool {
	started := cmp.Or(k.Run.Started, k.nomad.StartedAt).UnixNano()
	return k.in.Driver != translate.DriverMock && slices.ContainsFunc(k.nomad.Events, func(e *api.TaskEvent) bool {
		again := e.Type == api.TaskReceived || e.Type == api.TaskRestartSignal
		return e.Time <= exit.Time && (e.Type == api.TaskKilling || again && e.Time > started)
	})
}

// LastExit returns the latest exit in the agent's record. known is false if there is none, or if it is incomplete.
func (k *Container) LastExit() (exit translate.Exit, known bool) {
	if last := k.Run.Last(); last != nil {
		return k.exitOf(*last)
	}
	return exit, false
}

// exitOf converts the end of a run. known is false if Nomad has yet to report a part of the result.
func (k *Container) exitOf(end podruns.End) (exit translate.Exit, known bool) {
	exit = translate.Exit{
		Started: end.Started, Ended: end.Ended, Code: ExitUnknown, OOMKilled: end.OOMKilled, Message: end.Message,
		Replaced: end.Replaced,
	}
	vm := k.in.Driver == translate.DriverQemu
	i := slices.IndexFunc(k.nomad.Events, func(e *api.TaskEvent) bool { return isExit(e, end.Started) })
	restarted := func(e *api.TaskEvent) bool { return e.Type == api.TaskRestarting && e.Time > end.Ended.UnixNano() }
	if i >= 0 && slices.ContainsFunc(k.nomad.Events[:i], restarted) {
		i = -1 // Nomad keeps ten events, and this is the exit of a later run
	}
	if i >= 0 {
		e := k.nomad.Events[i]
		exit.Code, exit.OOMKilled = translate.ExitCode(e), end.OOMKilled || e.Details[assume.DetailOOMKilled] == "true"
	}
	if end.Code != nil && (!vm || i < 0) {
		exit.Code = *end.Code
	}
	if vm {
		exit.Code, exit.Message = vmExit(k.Spec, exit.Code, end.Message)
	}
	if o := k.in.Outputs[k.Task]; o.Started.Equal(end.Started) {
		exit.Message = o.Text
	}
	// Only Docker reports an OOM kill to an old runtime. Nomad knows why it has interrupted a container.
	complete := !vm && end.Code != nil && !end.Interrupted && (*end.Code != ExitUnknown || end.OOMKilled)
	// If Nomad has gone on without an event for the exit, it has missed the exit, too.
	passed := k.nomad.State == taskDead || k.Alloc.ClientTerminalStatus() ||
		slices.ContainsFunc(k.nomad.Events, func(e *api.TaskEvent) bool {
			lost := e.Type == assume.RestoreFailed && e.Time > end.Started.UnixNano()
			return lost || restarted(e) || time.Unix(0, e.Time).Sub(end.Ended) > eventDelay
		})
	// Do not hide a new run if the exit code is known.
	return exit, complete || i >= 0 || passed || !vm && k.Run.Started.After(end.Started) && end.Code != nil
}

// Outputs reports whether the termination message of an exit has yet to be read from the container's log, and from
// qemu's standard error. That explains why a VM cannot run, for example with an unknown machine type.
func (k *Container) Outputs(exit translate.Exit) (log, stderr bool) {
	if exit.Message != "" || exit.Code == 0 || !k.found || k.in.Outputs[k.Task].Started.Equal(exit.Started) {
		return false, false
	}
	log = k.Spec.TerminationMessagePolicy == corev1.TerminationMessageFallbackToLogsOnError
	return log, k.in.Driver == translate.DriverQemu && (log || exit.Code == qemuFailed)
}

// vmExit returns the result of a VM from qemu's exit code and the guest's report. A command has succeeded only if both
// say so, because qemu also exits with 0 after SIGTERM. A reported failure holds however qemu has ended.
func vmExit(spec *corev1.Container, qemuCode int32, report string) (code int32, message string) {
	for _, assumed := range []int32{qemuCode, qemuFailed} {
		if code, message := vmspec.ParseExit(assumed, report); code != nil {
			return *code, message
		}
	}
	if qemuCode == 0 && len(spec.Command)+len(spec.Args) > 0 {
		return ExitUnknown, "The VM has ended without an exit code of its command"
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

// mockRun returns the record of a task of the mock driver, which has neither an agent nor a sleeper.
func mockRun(ts *api.TaskState) (run podruns.Run) {
	n := int(ts.Restarts)
	if n > 0 && translate.RestartDue(ts) {
		n--
	}
	for _, e := range ts.Events {
		if at := time.Unix(0, e.Time); e.Type == api.TaskStarted {
			run.Start("", 0, at)
		} else if e.Type == api.TaskTerminated && at.Before(ts.StartedAt) {
			run.End("", at)
		}
	}
	run.Start("", n, ts.StartedAt)
	run.Crashes = n + 1 // after the exit of this run
	return run
}
