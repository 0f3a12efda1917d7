package pods

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// Nomad's reports are late, and it misses the start of a sleeper. A real Nomad does that only by chance.
func TestRepeatInit(t *testing.T) {
	const restart = "PUT client/allocation/a1/restart "
	r := newFixture(t)
	r.Fleet.AgentConnected = func(string) bool { return true }
	pod := r.pod(func(p *corev1.Pod) { p.Spec.InitContainers = []corev1.Container{{Name: "init", Image: "img"}} })
	var run agentapi.Run
	run.Start("1", 0, epoch)
	run.End("", epoch)
	run.Last().Code, run.Rebooted = new(int32(0)), true
	r.runs["init-a1"], r.runs["web-a1"] = run, run
	states := tasks{"init": ended(0, epoch, epoch), "web": running(1, epoch)}
	after := func(d time.Duration, want ...string) {
		t.Helper()
		r.clock.Step(d)
		r.must(r.runner.repeatInit(ctx, r.newPass(pod, entry("running", states), true)))
		r.wantRequests(want...)
	}
	after(0, restart)
	after(30 * second)

	states["init"].State = "pending"
	states["init"].Events = append(states["init"].Events,
		&api.TaskEvent{Type: api.TaskRestartSignal, Time: r.clock.Now().UnixNano()})
	after(0, restart+"web")
	after(second)

	run.WaitingID = "2"
	r.runs["init-a1"] = run
	after(time.Hour)

	run.Rule.Once = true
	r.runs["init-a1"] = run
	if d := r.newPass(pod, entry("running", states), true).Disruption(); d.Reason != pass.ReasonNetworkLost {
		t.Errorf("got %+v for an init container that must not run again", d)
	}
}

// The loss of a pod's kernel can be known before the end of the container that has used up the memory.
func TestLostKernelAwaitsExits(t *testing.T) {
	r := newFixture(t)
	r.Fleet.AgentConnected = func(string) bool { return true }
	pod := r.pod(func(p *corev1.Pod) {
		p.Spec.RestartPolicy = corev1.RestartPolicyNever
		p.Spec.InitContainers = []corev1.Container{
			{Name: "init", Image: "img"}, {Name: "side", Image: "img", RestartPolicy: new(corev1.ContainerRestartPolicyAlways)},
		}
	})
	var side agentapi.Run
	side.Start("1", 0, epoch)
	side.Kernel, side.Rebooted = "lost", true
	first := side
	first.End("", epoch)
	first.Last().Code, first.Rule.Once = new(int32(0)), true
	r.runs["init-a1"], r.runs["side-a1"], r.runs["web-a1"] = first, side, agentapi.Run{}
	states := tasks{"init": ended(0, epoch, epoch), "side": running(0, epoch), "web": running(0, epoch)}
	want := func(when, reason string) {
		t.Helper()
		if d := r.newPass(pod, entry("running", states), true).Disruption(); d.Reason != reason {
			t.Errorf("%s: got %+v, want the reason %q", when, d, reason)
		}
	}
	want("before the exit", "")
	states["side"] = crashed(137, 1, epoch, epoch.Add(second))
	want("with only Nomad's exit", "")
	r.clock.Step(pass.AgentTimeout)
	want("with a silent agent", pass.ReasonNetworkLost)
	side.End("", epoch.Add(second))
	side.Last().OOMKilled = true
	r.runs["side-a1"] = side
	want("with the agent's exit", pass.ReasonEvicted)
}
