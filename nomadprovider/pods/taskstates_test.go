package pods

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Starts are taken from the agent, and ends from Nomad.
func TestRealState(t *testing.T) {
	at := func(s int) time.Time { return epoch.Add(time.Duration(s) * second) }
	start := func(s int) *api.TaskEvent { return &api.TaskEvent{Type: api.TaskStarted, Time: at(s).UnixNano()} }
	restart := func(s int) *api.TaskEvent {
		return &api.TaskEvent{Type: api.TaskRestarting, Time: at(s).UnixNano()}
	}
	state := func(state string, restarts uint64, started int, events ...*api.TaskEvent) *api.TaskState {
		return &api.TaskState{State: state, Restarts: restarts, StartedAt: at(started), Events: events}
	}
	run := func(f func(*podruns.Run)) (r agentapi.Run) { f(&r.Run); return r }
	for name, tc := range map[string]struct {
		nomad    *api.TaskState
		run      agentapi.Run
		state    string
		restarts uint64
		started  int // -1 for none
		ends     int
	}{
		"no record": {nomad: state("running", 2, 5), state: "running", restarts: 2, started: 5},
		"agent is faster": {nomad: state("pending", 0, 0), run: run(func(r *podruns.Run) { r.Start("1", 0, at(3)) }),
			state: "running", started: 3},
		"waits for others": {nomad: state("running", 0, 5), run: run(func(r *podruns.Run) { r.Sleeper = "s" }),
			state: "pending", started: -1},
		"waited for others": {
			nomad: state("pending", 1, 5, start(5), terminated(runtimespec.WaitCode, at(9)), restart(9)),
			state: "pending", started: 5,
		},
		"runs after it waited": {
			nomad: state("running", 1, 10, start(5), terminated(runtimespec.WaitCode, at(9)), restart(9), start(10)),
			run:   run(func(r *podruns.Run) { r.Start("1", 0, at(10)) }),
			state: "running", started: 10,
		},
		"back-off": {
			nomad: state("running", 2, 8, start(5), terminated(1, at(7)), restart(7), start(8)),
			run:   run(func(r *podruns.Run) { r.Start("1", 1, at(5)); r.End("", at(7)); r.Sleeper = "s" }),
			state: "pending", restarts: 2, started: 5, ends: 1,
		},
		"end that Nomad has not reported": {
			nomad: state("running", 0, 5, start(5)),
			run:   run(func(r *podruns.Run) { r.Start("1", 0, at(5)); r.End("", at(7)) }),
			state: "running", started: 5,
		},
		"start and end that Nomad has not reported": {
			nomad: &api.TaskState{State: "pending"},
			run:   run(func(r *podruns.Run) { r.Start("1", 0, at(5)); r.End("", at(7)) }),
			state: "running", started: 5,
		},
		"second start and end that Nomad has not reported": {
			nomad: state("pending", 1, 5, start(5), terminated(1, at(6)), restart(6)),
			run:   run(func(r *podruns.Run) { r.Start("2", 1, at(7)); r.End("", at(8)) }),
			state: "running", restarts: 1, started: 7, ends: 1,
		},
		"end that Nomad has missed": {
			nomad: state("running", 0, 8, start(5), start(8)),
			run: run(func(r *podruns.Run) {
				r.Start("1", 0, at(5))
				r.End("", at(7))
				r.Start("2", 1, at(8))
			}),
			state: "running", restarts: 1, started: 8, ends: 1,
		},
		"start that the agent has not reported": {
			nomad: state("running", 1, 8, start(5), terminated(1, at(7)), restart(7), start(8)),
			run:   run(func(r *podruns.Run) { r.Start("1", 0, at(5)) }),
			state: "pending", restarts: 1, started: 5, ends: 1,
		},
		"dead": {
			nomad: state("dead", 3, 5, start(5), terminated(0, at(7))),
			run:   run(func(r *podruns.Run) { r.Start("1", 1, at(5)); r.End("", at(7)) }),
			state: "dead", restarts: 1, started: 5, ends: 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			got := actualState(tc.nomad, tc.run)
			started := time.Time{}
			if tc.started >= 0 {
				started = at(tc.started)
			}
			ends := 0
			for _, e := range got.Events {
				if e.Type == api.TaskTerminated {
					ends++
				}
			}
			if got.State != tc.state || got.Restarts != tc.restarts || !got.StartedAt.Equal(started) || ends != tc.ends {
				t.Errorf("%s, %d restarts, started %s, %d ends", got.State, got.Restarts, got.StartedAt, ends)
			}
		})
	}
}

// The message contains the back-off, as the kubelet's does.
func TestCrashLoopBackOff(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	run := agentapi.Run{}
	run.Start("1", 2, epoch)
	run.Crashes = 2
	run.End("", epoch.Add(second))
	run.Sleeper = "s"
	r.runs["web-a1"] = run
	e, _ := r.withActualStates(pod, entry("running", tasks{"web": crashed(1, 7, epoch, epoch.Add(second))}))
	r.mustSync(pod, e)
	got := r.read(pod).Status.ContainerStatuses[0]
	if w := got.State.Waiting; w == nil || w.Reason != "CrashLoopBackOff" ||
		!strings.Contains(w.Message, "back-off 20s") || got.RestartCount != 2 {
		t.Errorf("%+v", got)
	}
}

// The status is not updated until the agent has reported whether the containers run or wait.
func TestRunsUnreported(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	r.addJob(pod.UID, "ns/p")
	r.unreported = true
	r.must(r.reconcile(t.Context(), pod.UID))
	r.wantRequests()
	if got := r.read(pod).Status.Phase; got != corev1.PodPending {
		t.Errorf("phase %s", got)
	}
}

// If the agent has missed the end of an init container, it gets a report. Otherwise it would not start the next one.
func TestDoneIsReported(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) {
		p.Spec.InitContainers = []corev1.Container{{Name: "i1", Image: "img"}, {Name: "i2", Image: "img"}}
	})
	all := tasks{"i1": running(0, epoch), "i2": {State: "pending"}, "web": {State: "pending"}}
	r.mustSync(pod, entry("pending", all))
	r.wantAgentCalls()
	all["i1"] = ended(0, epoch, epoch)
	for range 2 {
		r.mustSync(pod, entry("pending", all))
	}
	r.wantAgentCalls("done i1-a1")
}
