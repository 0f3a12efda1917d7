package pods

import (
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/diskwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// link gives the fixture a client with an agent. The returned function connects or disconnects that agent.
func (r *fixture) link(client *oneClient) (connect func(bool)) {
	r.setFleet(fleet.New(client, func(string) bool { return r.agentError == nil }, r.clock))
	return func(up bool) {
		if r.agentError, r.sent = nil, nil; !up {
			r.agentError = &agents.Error{Status: http.StatusServiceUnavailable, Message: "unreachable"}
		}
	}
}

// endPass is a pass for a pod that must end. Only the agent may fail.
func (r *fixture) endPass(pod *corev1.Pod, e allocs.Entry) (requeueAfter time.Duration) {
	r.t.Helper()
	var err error
	p := r.newPass(r.read(pod), e, true)
	if d := p.Disruption(); d.Reason != "" {
		requeueAfter, err = r.ender.disrupt(ctx, p, d)
	} else if p.Unconfirmed() {
		requeueAfter, err = r.ender.awaitClient(ctx, p)
	} else {
		requeueAfter, err = r.ender.terminate(ctx, p)
	}
	if err != nil && !errors.Is(err, r.agentError) {
		r.t.Fatal(err)
	}
	return requeueAfter
}

func evictedFromLostClient(p *corev1.Pod) {
	p.Status.Phase, p.Status.Reason = corev1.PodRunning, pass.ReasonClientLost
}

// Whatever was unreachable, Nomad must not stop the containers before the agent has had the whole period.
func TestGracePeriodBeginsAfterOutage(t *testing.T) {
	for name, tc := range map[string]struct {
		client, alloc string
		web           *api.TaskState
		change        func(*corev1.Pod)
	}{
		"Nomad or the agent": {api.NodeStatusReady, "running", running(0, epoch), combine()},
		"client":             {api.NodeStatusDisconnected, "unknown", running(0, epoch), combine()},
		"evicted":            {api.NodeStatusDisconnected, "unknown", running(0, epoch), evictedFromLostClient},
		"restart meanwhile":  {api.NodeStatusReady, "running", crashed(1, 1, epoch, epoch), combine()},
	} {
		t.Run(name, func(t *testing.T) {
			r, client := newFixture(t), &oneClient{status: tc.client}
			connect := r.link(client)
			connect(false)
			pod := r.pod(combine(preStop, deleting(30), tc.change))
			for range 3 {
				r.endPass(pod, entry(tc.alloc, tasks{"web": tc.web}))
				r.clock.Step(24 * time.Hour)
			}
			client.status = api.NodeStatusReady
			r.endPass(pod, entry("running", tasks{"web": tc.web})) // the agent connects a moment later
			connect(true)
			left := r.endPass(pod, entry("running", tasks{"web": running(0, epoch)}))
			r.wantRequests()
			r.wantAgentCalls("stop a1 by 72h0m30s")
			if left != 30*time.Second+agentOvertime || r.removed() {
				t.Errorf("requeue after %s, removed: %t", left, r.removed())
			}
		})
	}
}

func TestSecondDeletionOnlyShortens(t *testing.T) {
	r, e := newFixture(t), entry("running", tasks{"web": running(0, epoch)})
	pod := r.pod(deleting(7 * 24 * 3600))
	r.endPass(pod, e)
	r.wantAgentCalls("stop a1 by 168h0m0s")
	r.clock.Step(167 * time.Hour)
	r.Controller.sent.Forget(pod.UID) // as after a restart of the agent
	for _, step := range []struct {
		grace int64
		want  []string
	}{
		{7200, []string{"stop a1 by 168h0m0s"}}, {7200, nil}, {60, []string{"stop a1 by 167h1m0s"}},
		{0, []string{"stop a1 by 167h0m1s"}},
	} {
		pod.DeletionGracePeriodSeconds = &step.grace
		r.must(r.ender.terminate(ctx, r.newPass(pod, e, true)))
		r.wantAgentCalls(step.want...)
	}
	r.wantRequests()
}

func TestDiskPressureEndsGracePeriod(t *testing.T) {
	for name, change := range map[string]func(*corev1.Pod){"deleted": combine(), "evicted": evictedFromLostClient} {
		t.Run(name, func(t *testing.T) {
			r, e := newFixture(t), entry("running", tasks{"web": running(0, epoch)})
			pod := r.pod(combine(deleting(3600), change))
			r.endPass(pod, e)
			r.newDiskWatch("client").Evict(pod.UID, diskwatch.MessageLowOn+"ephemeral-storage")
			if left := r.endPass(pod, e); left != evictionGrace {
				t.Errorf("the pod has %s left, want %s", left, evictionGrace)
			}
			r.clock.Step(evictionGrace)
			r.endPass(pod, e)
			if got := r.nomad.take(); !slices.Contains(got, "PUT client/allocation/a1/signal web SIGKILL") {
				t.Errorf("requests to Nomad: %q", got)
			}
		})
	}
}

// An agent that answers with an error will not stop the pod.
func TestStoppedDespiteFailingAgent(t *testing.T) {
	r := newFixture(t)
	r.link(&oneClient{status: api.NodeStatusReady})
	r.agentError = &agents.Error{Status: http.StatusInternalServerError, Message: "no space left on device"}
	pod, e := r.pod(deleting(30)), entry("running", tasks{"web": running(0, epoch)})
	r.clock.Step(r.endPass(pod, e))
	r.wantRequests()
	r.endPass(pod, e)
	r.wantRequests("DELETE job/" + jobID)
}

func TestForcedDeletionGoesThroughAgent(t *testing.T) {
	for _, connected := range []bool{true, false} {
		r := newFixture(t)
		r.link(&oneClient{status: api.NodeStatusReady})(connected)
		r.reportDeletion("u", 0)
		e := r.addJob("u", "ns/p")
		e.Allocs = []*api.Allocation{newAlloc("a1", "running", tasks{"web": running(0, epoch)})}
		r.mirror(e.Allocs[0])
		r.clock.Step(r.must(r.cleanUp(ctx, "u", e, true)))
		if r.wantAgentCalls("stop a1 by 1s"); connected {
			r.wantRequests()
		}
		r.must(r.cleanUp(ctx, "u", e, true))
		got := r.nomad.take()
		if !slices.Contains(got, "PUT client/allocation/a1/signal web SIGKILL") || r.clock.Since(epoch) > 4*time.Second {
			t.Errorf("agent connected: %t, requests to Nomad after %s: %q", connected, r.clock.Since(epoch), got)
		}
	}
}

// The times of a container's exit are by its client's clock.
func TestActiveDeadlineWithWrongClock(t *testing.T) {
	for _, skew := range []time.Duration{-10 * time.Minute, 10 * time.Minute} {
		for ran, want := range map[time.Duration]string{59 * time.Second: "", time.Minute: "DeadlineExceeded"} {
			r, start := newFixture(t), epoch.Add(skew)
			pod := r.pod(func(p *corev1.Pod) {
				p.Spec.ActiveDeadlineSeconds, p.Spec.RestartPolicy = new(int64(60)), corev1.RestartPolicyNever
			})
			r.mustSync(pod, entry("running", tasks{"web": running(0, start)}))
			r.clock.Step(time.Hour)
			r.setRun(start, start.Add(ran), "", time.Time{})
			run := r.runs["web-a1"]
			run.Expiry, run.Last().Code = start.Add(time.Minute), new(int32(0))
			r.runs["web-a1"] = run
			r.mustSync(pod, entry("complete", tasks{"web": ended(0, start, start.Add(ran))}))
			if s := r.read(pod).Status; s.Reason != want {
				t.Errorf("clock off by %s, exit after %s: got %s %q, want %q", skew, ran, s.Phase, s.Reason, want)
			}
		}
	}
}

// returningClient is a client whose agent Nomad has yet to replace.
type returningClient struct{ oneClient }

func (c *returningClient) Client(id string) (node.ClientInfo, bool) {
	info, ok := c.oneClient.Client(id)
	info.Agent = ""
	return info, ok
}

// The link to a client comes back for a moment, and then for good. The time between is no time without an agent.
func TestPatienceAfterSecondOutage(t *testing.T) {
	r, client := newFixture(t), &returningClient{oneClient{status: api.NodeStatusReady}}
	r.setFleet(fleet.New(client, func(string) bool { return false }, r.clock))
	r.agentError = &agents.Error{Status: http.StatusServiceUnavailable, Message: "unreachable"}
	pod, web := r.pod(combine(preStop, deleting(30))), tasks{"web": running(0, epoch)}
	r.endPass(pod, entry("running", web))
	r.clock.Step(20 * time.Second)
	client.status = api.NodeStatusDisconnected
	r.endPass(pod, entry("unknown", web))
	r.clock.Step(time.Hour)
	client.status = api.NodeStatusReady
	r.endPass(pod, entry("running", web))
	r.wantRequests()
}
