package pods

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func after(seconds int) time.Time { return epoch.Add(time.Duration(seconds) * second) }

// history returns a record. Run n starts at second 10*n, and ends 5 seconds later with the code codes[n]. The code
// stillRuns means that it has not ended, and noCode that the agent has missed the code.
func history(codes ...int32) (r agentapi.Run) {
	r.Image = "sha256:1"
	for n, code := range codes {
		r.Start(fmt.Sprint("docker-", n), n, after(10*n))
		if code != stillRuns {
			r.End("", after(10*n+5))
		}
		if code >= 0 {
			r.Last().Code = &code
		}
	}
	return r
}

const stillRuns, noCode = -1, -2

func withEnd(r agentapi.Run, change func(*podruns.End)) agentapi.Run { change(r.Last()); return r }

func unconfirmed(r agentapi.Run) agentapi.Run { r.Unconfirmed = true; return r }

func summary(pod *corev1.Pod) string {
	st := pod.Status.ContainerStatuses[0]
	state := func(s corev1.ContainerState) string {
		switch {
		case s.Running != nil:
			return fmt.Sprint("ready ", st.Ready)
		case s.Waiting != nil:
			return s.Waiting.Reason
		case s.Terminated != nil:
			return fmt.Sprint(s.Terminated.Reason, " ", s.Terminated.ExitCode, " ", s.Terminated.ContainerID)
		}
		return "-"
	}
	text := fmt.Sprintf("%s%s, %s #%d: %s; %s", pod.Status.Phase, pod.Status.Reason, st.ContainerID, st.RestartCount,
		state(st.State), state(st.LastTerminationState))
	return strings.ReplaceAll(text, "nomad://a1/", "")
}

func TestStatusFromRecord(t *testing.T) {
	task := func(state string, events ...*api.TaskEvent) *api.TaskState {
		return &api.TaskState{State: state, Restarts: 9, StartedAt: epoch, Events: events}
	}
	exit := func(code, at int) *api.TaskEvent { return terminated(code, after(at)) }
	const sleeper = runtimespec.WaitCode
	for name, tc := range map[string]struct {
		never bool
		// seen is true if a status has the first run as running.
		seen  bool
		run   agentapi.Run
		nomad *api.TaskState
		want  string
	}{
		"the agent is faster": {run: history(stillRuns), nomad: task("pending"), want: "Running, web #0: ready true; -"},
		"only a sleeper has run": {nomad: task("running", exit(sleeper, 3)),
			want: "Pending,  #0: ContainerCreating; -"},
		"each run has an ID": {run: history(1, 2, stillRuns), nomad: task("running"),
			want: "Running, web/2 #2: ready true; Error 2 web/1"},
		"first exit": {run: history(1), nomad: task("running"), want: "Running, web #0: Error 1 web; -"},
		"back-off": {run: history(1, 2), nomad: task("running", exit(sleeper, 17)),
			want: "Running, web/1 #1: CrashLoopBackOff; Error 2 web/1"},
		"the code of the sleeper": {never: true, run: history(sleeper), nomad: task("dead", exit(sleeper, 5)),
			want: "Failed, web #0: Error 191 web; -"},
		"an OOM kill that Docker has missed": {never: true, nomad: task("dead", exit(137, 5)),
			run:  withEnd(history(137), func(e *podruns.End) { e.OOMKilled = true }),
			want: "Failed, web #0: OOMKilled 137 web; -"},
		"the agent has missed the code": {run: history(noCode), nomad: task("running", exit(7, 5), exit(sleeper, 11)),
			want: "Running, web #0: Error 7 web; -"},
		"nobody has the code yet": {seen: true, run: history(noCode), nomad: task("running"),
			want: "Running, web #0: ready false; -"},
		"nobody has the code of a short run": {run: history(noCode), nomad: task("running"),
			want: "Running, web #0: ContainerCreating; -"},
		"nobody has the code of the next run": {seen: true, run: history(1, noCode), nomad: task("running"),
			want: "Running, web/1 #1: ContainerCreating; Error 1 web"},
		"a failed start": {run: unconfirmed(history(stillRuns)), nomad: task("running"),
			want: "Pending,  #0: ContainerCreating; -"},
		"a failed start without a code": {run: unconfirmed(history(noCode)), nomad: task("running"),
			want: "Pending,  #0: ContainerCreating; -"},
		"a failed restart": {seen: true, run: unconfirmed(history(1, stillRuns)), nomad: task("running"),
			want: "Running, web/1 #1: ContainerCreating; Error 1 web"},
		"a start was killed": {never: true, nomad: task("dead", exit(137, 5)), want: "Failed, web #0: StartError 137 web; -",
			run: withEnd(unconfirmed(history(137)), func(e *podruns.End) { e.Message = runtimespec.StartError + "late" })},
		"a failed start has ended": {never: true, run: unconfirmed(history(128)), nomad: task("dead", exit(128, 5)),
			want: "Failed, web #0: Error 128 web; -"},
		"Nomad has missed it, too": {run: history(noCode), nomad: task("running", exit(sleeper, 11)),
			want: "Running, web #0: Error 137 web; -"},
		"the agent is behind": {never: true, seen: true, run: history(stillRuns), nomad: task("dead", exit(0, 5)),
			want: "Running, web #0: ready false; -"},
		"interrupted": {never: true, nomad: task("dead", exit(0, 5)),
			run:  withEnd(history(0), func(e *podruns.End) { e.Interrupted = true }),
			want: "FailedContainerInterrupted, web #0: Completed 0 web; -"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			pod := r.pod(func(p *corev1.Pod) {
				if tc.never {
					p.Spec.RestartPolicy = corev1.RestartPolicyNever
				}
			})
			if r.runs["web-a1"] = history(stillRuns); tc.seen {
				r.mustSync(pod, entry("running", tasks{"web": task("running")}))
			}
			r.runs["web-a1"] = tc.run
			e := entry("running", tasks{"web": tc.nomad})
			if tc.nomad.State == "dead" {
				e.Allocs[0].ClientStatus = api.AllocClientStatusComplete
			}
			for range 2 {
				p := r.newPass(r.read(pod), e, true)
				if d := p.Disruption(); d.Reason != "" {
					r.must(r.ender.disrupt(t.Context(), p, d))
					break
				}
				r.mustSync(pod, e)
				r.clock.Step(pass.ExitTimeout)
			}
			if got := summary(r.read(pod)); got != tc.want {
				t.Errorf("got  %s\nwant %s", got, tc.want)
			}
		})
	}
}

// The first release gave all runs of a container the same ID. The run that it has reported keeps that ID.
func TestOldContainerID(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) {
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "web", ContainerID: "nomad://a1/web", RestartCount: 1}}
	})
	for _, step := range []struct {
		run  agentapi.Run
		want string
	}{
		{history(1, stillRuns), "Running, web #1: ready true; Error 1 web"},
		{history(1, 2, stillRuns), "Running, web/2 #2: ready true; Error 2 web"},
		{history(1, 2, stillRuns), "Running, web/2 #2: ready true; Error 2 web"},
	} {
		r.runs["web-a1"] = step.run
		r.mustSync(pod, entry("running", tasks{"web": running(0, epoch)}))
		if got := summary(r.read(pod)); got != step.want {
			t.Errorf("got  %s\nwant %s", got, step.want)
		}
	}
}

// The agent gets a code that it has missed, because it must not restart a container that has succeeded.
func TestExitCodeIsSent(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	r.runs["web-a1"] = history(noCode)
	r.mustSync(pod, entry("running", tasks{"web": running(0, epoch)}))
	for range 2 {
		r.mustSync(pod, entry("running", tasks{"web": crashed(0, 1, epoch, after(5))}))
	}
	if want := (agentapi.ExitCode{Container: "web-a1", ID: "docker-0"}); len(r.exitCodes) != 1 || r.exitCodes[0] != want {
		t.Errorf("got %+v, want only %+v", r.exitCodes, want)
	}
}

// If the agent does not report an exit, Nomad's event is used after a minute.
func TestExitWithoutAgent(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever })
	r.unreported = true
	e := entry("complete", tasks{"web": ended(0, epoch, after(5))})
	r.mustSync(pod, e)
	r.clock.Step(pass.ExitTimeout)
	if wait := r.mustSync(pod, e); finished(r.read(pod)) || wait != pass.AgentTimeout-pass.ExitTimeout {
		t.Errorf("got %s, and the next pass after %s", summary(r.read(pod)), wait)
	}
	r.clock.Step(pass.AgentTimeout)
	r.mustSync(pod, e)
	if got, want := summary(r.read(pod)), "Succeeded, web #0: Completed 0 web; -"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// The agent's last report is older than the container, and then the machine has shut down. The exit code 0 that Nomad
// finds after the boot is no success, whether the agent returns or not.
func TestShutdownAfterLastReport(t *testing.T) {
	for _, agentReturns := range []bool{true, false} {
		r := newFixture(t)
		r.behind = true
		pod := r.pod(func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever })
		e := entry("complete", tasks{"web": {State: "dead", StartedAt: epoch, Events: []*api.TaskEvent{
			{Type: api.TaskReceived, Time: after(20).UnixNano()}, terminated(0, after(21)),
		}}})
		for range 2 {
			if d := r.newPass(r.read(pod), e, true).Disruption(); d.Reason != "" {
				t.Fatalf("got disruption %v before the agent could report", d)
			}
			r.mustSync(pod, e)
			r.clock.Step(pass.ExitTimeout)
		}
		if finished(r.read(pod)) {
			t.Fatalf("got %s without the agent", summary(r.read(pod)))
		}
		if agentReturns {
			r.runs["web-a1"] = withEnd(history(0), func(e *podruns.End) { e.Interrupted = true })
		} else {
			r.clock.Step(pass.AgentTimeout)
		}
		if d := r.newPass(r.read(pod), e, true).Disruption(); d.Reason != pass.ReasonInterrupted {
			t.Errorf("the agent returns: %t: got disruption %v, want %s", agentReturns, d, pass.ReasonInterrupted)
		}
	}
}

// Nomad replaces an allocation that has succeeded while its client was disconnected. The pod still succeeds, and the
// copy must not wait for its files.
func TestCopyOfFinishedPod(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever })
	r.runs["web-a1"] = history(0)
	e := entry("complete", tasks{"web": ended(0, epoch, after(5))})
	e.Allocs[0].DesiredStatus = api.AllocDesiredStatusRun
	second := &api.Allocation{ID: "a2", DesiredStatus: api.AllocDesiredStatusRun, ClientStatus: "pending"}
	e.Allocs = append(e.Allocs, second)
	if d := r.newPass(pod, e, true).Disruption(); d.Reason != "" {
		t.Errorf("got disruption %v", d)
	}
	r.stopper.cancelStarts(t.Context(), e)
	r.wantAgentCalls()
	second.DesiredStatus = api.AllocDesiredStatusStop
	r.stopper.cancelStarts(t.Context(), e)
	r.wantAgentCalls("block a2")
}

// A client without Docker must not leave its pods with a long back-off.
func TestBackoffOfFailedStarts(t *testing.T) {
	for message, want := range map[string]time.Duration{
		"Failed to pull": 40 * second, "Failed to start container: cannot connect to Docker endpoint": 10 * second,
	} {
		r := newFixture(t)
		pod := r.pod(nil)
		e := entry("failed", tasks{"web": {State: "dead", Events: []*api.TaskEvent{
			{Type: api.TaskDriverFailure, DisplayMessage: message},
		}}})
		e.Job.Stopped = true
		var wait time.Duration
		for _, e.Allocs[0].ID = range []string{"a1", "a2", "a3"} {
			wait = r.mustSync(pod, e)
		}
		if wait != want {
			t.Errorf("%s: the third failure waits %s, want %s", message, wait, want)
		}
	}
}
