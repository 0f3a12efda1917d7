package pods

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// oneClient is a Nomad with one client, which has the ID of every request.
type oneClient struct {
	fleet.Clients
	status string
}

func (*oneClient) Synced() bool { return true }
func (c *oneClient) Client(id string) (node.ClientInfo, bool) {
	return node.ClientInfo{ID: id, Status: c.status, StatusSince: epoch, Agent: "3"}, true
}

// Nomad declares an allocation lost if its client misses a heartbeat while it starts. A test cannot time that.
// If the client then restarts, it can overwrite the status with "pending", and never report again.
func TestLostWhileRunning(t *testing.T) {
	for _, status := range []string{api.AllocClientStatusLost, api.AllocClientStatusPending} {
		t.Run(status, func(t *testing.T) { testLostWhileRunning(t, status) })
	}
}

func testLostWhileRunning(t *testing.T, status string) {
	r := newFixture(t)
	r.behind = true
	client, connected := &oneClient{status: api.NodeStatusDown}, false
	pod := r.pod(combine(withStatus, func(p *corev1.Pod) {
		p.Status.Phase = corev1.PodRunning
		p.Spec.Tolerations = []corev1.Toleration{{Key: corev1.TaintNodeUnreachable, TolerationSeconds: new(int64(300))}}
	}))
	name := agentapi.ContainerName("a1", "web")
	r.runs[name] = agentapi.Run{Run: podruns.Run{ID: "id", Started: epoch}}
	check := func(when string, phase corev1.PodPhase) time.Duration {
		t.Helper()
		r.restart() // the pod's status must be enough for a new leader
		r.setFleet(fleet.New(client, func(string) bool { return connected }, r.clock))
		e := entry(status, tasks{"web": running(0, epoch)})
		e.Allocs[0].DesiredDescription = "alloc is lost since its node is down"
		p := r.newPass(r.read(pod), r.observer.withConfirmedEnds(e), true)
		p.Lost = true
		wait := r.must(r.ender.disrupt(ctx, p, p.Disruption()))
		if s := r.read(pod).Status; s.Phase != phase || s.Reason != pass.ReasonAllocLost {
			t.Errorf("%s: got phase %s and reason %q, want %s and %s", when, s.Phase, s.Reason, phase, pass.ReasonAllocLost)
		}
		return wait
	}
	if wait := check("client down", corev1.PodRunning); wait != 300*time.Second {
		t.Errorf("the eviction is due after %s, want 5m", wait)
	}
	client.status = api.NodeStatusReady
	check("client back", corev1.PodRunning)
	connected = true
	check("agent reports a running container", corev1.PodRunning)
	delete(r.runs, name)
	check("agent reports none", corev1.PodFailed)
}
