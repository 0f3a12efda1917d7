package pods

import (
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/lifecycle"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func combine(fs ...func(*corev1.Pod)) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		for _, f := range fs {
			f(p)
		}
	}
}

func execHook(argv ...string) *corev1.LifecycleHandler {
	return &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: argv}}
}

func preStop(p *corev1.Pod) {
	p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: execHook("drain")}
}

// The agent ends the containers. Then the job is stopped.
func TestAgentEndsContainers(t *testing.T) {
	always := corev1.ContainerRestartPolicyAlways
	sidecars := func(p *corev1.Pod) {
		p.Spec.InitContainers = []corev1.Container{{Name: "one", RestartPolicy: &always},
			{Name: "two", RestartPolicy: &always}}
	}
	for name, change := range map[string]func(*corev1.Pod){"plain": combine(), "hook": preStop, "sidecars": sidecars} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			pod := r.pod(combine(change, deleting(30)))
			alive := tasks{"one": running(0, epoch), "two": running(0, epoch), "web": running(0, epoch)}
			e := entry("running", alive)
			for range 2 {
				if delay := r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true))); delay != 30*time.Second+agentOvertime {
					t.Errorf("requeue after %s", delay)
				}
			}
			r.wantRequests()
			r.wantAgentCalls("stop a1 by 30s")
			r.AgentConnected("client") // after a restart, the agent does not know the deadline
			alive["web"], alive["two"] = crashed(0, 1, epoch, epoch), crashed(0, 1, epoch, epoch)
			r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true)))
			alive["one"] = crashed(0, 1, epoch, epoch)
			r.nomad.take()
			r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true)))
			r.wantRequests("DELETE job/" + jobID)
		})
	}
}

// If the agent dies during the grace period, Nomad sends the signal, and the containers are killed.
func TestKilledAtDeadline(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(combine(preStop, deleting(30)))
	e := entry("running", tasks{"web": running(0, epoch)})
	r.must(r.ender.terminate(ctx, r.newPass(pod, e, true)))
	r.clock.Step(30*time.Second + agentOvertime)
	r.clock.Step(r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true))))
	r.wantRequests("DELETE job/" + jobID)
	e.Job.Stopped = true
	r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), e, true)))
	r.wantRequests("PUT client/allocation/a1/signal web SIGKILL")
}

// A VM that waits for its disks ignores the power button, so it is killed at once.
func TestWaitingVMIsKilled(t *testing.T) {
	r := newFixture(t)
	node := r.pods.nodes["n"].(testNode)
	node.profile.Runtimes = map[string]translate.Runtime{"vm": {Driver: translate.DriverQemu}}
	r.pods.nodes["n"] = node
	pod := r.pod(combine(deleting(30), func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("vm") }))
	states := tasks{"web": running(0, epoch)}
	for _, sleeper := range []string{"", "1"} {
		run := agentapi.Run{}
		run.Start("1", 0, epoch)
		run.Sleeper = sleeper
		r.runs["web-a1"] = run
		r.must(r.ender.terminate(ctx, r.newPass(r.read(pod), entry("running", states), true)))
		if killed := slices.Contains(r.sent, "cut web-a1"); killed != (sleeper != "") {
			t.Errorf("sleeper %q: killed %v", sleeper, killed)
		}
	}
}

// It is no error to kill a container that has ended. Nomad may still report it as running.
func TestKillOfTheDead(t *testing.T) {
	r := newFixture(t)
	for _, text := range []string{
		"Task not running", "Container not running: 1", "API error (409): Container 1 is not running",
	} {
		r.nomad.answer("PUT client/allocation/a1/signal", http.StatusInternalServerError, text)
		if err := r.stopper.killTask(ctx, translate.DriverDocker, newAlloc("a1", "running", nil), "web"); err != nil {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// The status contains the results of hooks and probes from the agent.
func TestStatusByAgent(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) {
		p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{ProbeHandler: *probeHandler()}
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: execHook("warm")}
	})
	run := agentapi.Run{Image: "sha256:1"}
	run.Start("1", 0, epoch)
	for _, tc := range []struct {
		state          lifecycle.State
		running, ready bool
	}{
		{lifecycle.State{Starting: true}, false, false},
		{lifecycle.State{Passed: true}, true, false},
		{lifecycle.State{Passed: true, Ready: true}, true, true},
	} {
		run.State = tc.state
		r.runs["web-a1"] = run
		r.mustSync(pod, entry("running", tasks{"web": running(0, epoch)}))
		got := r.read(pod).Status.ContainerStatuses[0]
		if (got.State.Running != nil) != tc.running || got.Ready != tc.ready {
			t.Errorf("%+v: %+v", tc.state, got)
		}
	}
	r.RecordEvent(pod.UID, "web", lifecycle.Event{Warning: true, Reason: "Unhealthy", Message: "Readiness probe failed: no"})
	r.wantEvent("Warning Unhealthy Readiness probe failed: no")
	r.RecordEvent("unknown", "web", lifecycle.Event{})
	r.wantNoEvent()
}

func probeHandler() *corev1.ProbeHandler {
	return &corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"ready"}}}
}

// Without the agent, the hook cannot run. The containers must still get their signal and their grace period.
func TestStoppedWithoutAgent(t *testing.T) {
	r := newFixture(t)
	r.agentError = errors.New("unreachable")
	pod, e := r.pod(combine(preStop, deleting(30))), entry("running", tasks{"web": running(0, epoch)})
	if _, err := r.ender.terminate(ctx, r.newPass(pod, e, true)); err == nil {
		t.Error("no error, although the agent is unreachable")
	}
	r.wantRequests()
	r.clock.Step(agentPatience)
	if left := r.must(r.ender.terminate(ctx, r.newPass(pod, e, true))); left != 30*time.Second {
		t.Errorf("the containers are killed after %s", left)
	}
	r.wantRequests("DELETE job/" + jobID)
}

// If Nomad stops a container whose start it has not reported yet, that stays an interruption.
func TestStartIsNotCanceledAfterwards(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.UID = "aaaaaaaa-dddd-4ddd-8ddd-dddddddddddd" })
	e := entry("pending", nil)
	e.Job.ID, e.Allocs[0].DesiredStatus = translate.JobID(r.Cluster, pod.UID), "stop"
	r.runs["web-a1"] = history(stillRuns)
	r.stopper.cancelStarts(t.Context(), e)
	r.wantAgentCalls()
}
