package pods

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// These tests have the states of agents that a restore of Nomad cannot be timed to meet. TestRecovery has the others.

// clientX is a Nomad whose only client is x, unless it has forgotten that.
type clientX struct {
	fleet.Clients
	forgotten, purged, connected bool
}

func (*clientX) Synced() bool         { return true }
func (c *clientX) Purged(string) bool { return c.purged }
func (c *clientX) Client(id string) (nomadclients.ClientInfo, bool) {
	if id != "x" || c.forgotten {
		return nomadclients.ClientInfo{}, false
	}
	return nomadclients.ClientInfo{ID: "x", Name: "rack-1", Status: api.NodeStatusReady, Agent: "5", HostIP: "address-of-x"}, true
}

func (c *clientX) List() []nomadclients.ClientInfo {
	if x, ok := c.Client("x"); ok {
		return []nomadclients.ClientInfo{x}
	}
	return nil
}

func (r *fixture) withClientX() *clientX {
	x := &clientX{}
	r.setFleet(fleet.New(x, func(string) bool { return x.connected }, r.clock))
	return x
}

func ranOnX(p *corev1.Pod) {
	withStatus(p)
	p.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
	p.Status.HostIP = "address-of-x"
	p.Annotations = map[string]string{translate.AnnotationClient: "rack-1"}
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
}

func (r *fixture) wantLost(pod *corev1.Pod, when string, phase corev1.PodPhase, reason string) {
	r.t.Helper()
	r.mustReconcile(pod)
	s := r.read(pod).Status
	ready := func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue }
	if s.Phase != phase || s.Reason != reason || slices.ContainsFunc(s.Conditions, ready) {
		r.t.Fatalf("%s: got %+v, want phase %s and reason %q, and not ready", when, s, phase, reason)
	}
	r.clock.Step(time.Hour)
}

func TestOnlyTheAgentEndsALostPod(t *testing.T) {
	r := newFixture(t)
	x, pod, name := r.withClientX(), r.pod(ranOnX), agentapi.ContainerName("a1", "web")
	x.forgotten = true
	r.wantLost(pod, "without a client", corev1.PodRunning, "")
	r.wantEvent("Warning " + pass.ReasonLost)
	x.forgotten = false
	r.wantLost(pod, "without an agent", corev1.PodRunning, "")
	r.wantAgentCalls()
	x.connected, r.runs[name] = true, agentapi.Run{Run: podruns.Run{ID: "id", Started: epoch}}
	for range 2 {
		r.wantLost(pod, "while it runs", corev1.PodRunning, pass.ReasonLost)
	}
	if len(r.sent) != 1 || !strings.HasPrefix(r.sent[0], "stop a1") {
		t.Errorf("the agent got %q, want one stop", r.sent)
	}
	r.runs[name] = agentapi.Run{Run: podruns.Run{ID: "id", Started: epoch, Ended: epoch}}
	r.wantLost(pod, "after its end", corev1.PodFailed, pass.ReasonLost)
}

func TestOperatorEndsALostPod(t *testing.T) {
	r := newFixture(t)
	x, pod := r.withClientX(), r.pod(ranOnX)
	r.wantLost(pod, "without an agent", corev1.PodRunning, "")
	x.forgotten = true
	r.wantLost(pod, "after Nomad's garbage collection", corev1.PodRunning, "")
	x.purged = true
	r.wantLost(pod, "after the purge", corev1.PodFailed, pass.ReasonLost)
}

func TestDeletedLostPodStays(t *testing.T) {
	r := newFixture(t)
	r.withClientX()
	r.wantLost(r.pod(combine(ranOnX, func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: epoch} })),
		"without an agent", corev1.PodRunning, "")
}

// report makes the agent of x report that pod "first" has the claim "data" to itself.
func (r *fixture) report(cluster string) {
	data, _ := json.Marshal(reservation.Holder{UID: "first", Namespace: "ns", Name: "first", Uses: []reservation.Use{
		{Claim: "data", Volume: "nomad.v", Kind: reservation.NomadCSI, Scope: reservation.OnePod},
	}})
	r.reservations = []heldclaims.Report{{
		Record: heldclaims.Record{Cluster: cluster, Namespace: r.pods.namespaces[0], Holder: data},
		Client: "x", Allocation: "a", Active: true,
	}}
}

func (r *fixture) wantHeld(pod *corev1.Pod, text string) {
	r.t.Helper()
	if r.step(pod, "PUT jobs") {
		r.t.Fatalf("the pod has a job, want it to wait with %q", text)
	}
	if got := r.read(pod).Status.ContainerStatuses[0].State.Waiting.Message; !strings.Contains(got, text) {
		r.t.Fatalf("got %q, want %q", got, text)
	}
}

// Kubernetes and Nomad have both forgotten a pod.
func TestReservationFromTheAgent(t *testing.T) {
	r := newClaimFixture(t)
	x, second := r.withClientX(), r.createWithClaim("second", false, false)
	r.reloadLedger()
	r.wantHeld(second, "the agent on Nomad client rack-1 has not reported")
	r.report("c1")
	x.connected, r.podRuns = true, true
	r.wantHeld(second, "in use by pod ns/first on Nomad client rack-1")
	r.nomad.answer("GET allocation/a", http.StatusNotFound, "")
	keep := func() {
		for range 3 {
			r.must(r.claims.Keep(ctx, "first", nil, allocs.Entry{}))
		}
	}
	keep()
	if len(r.nomad.vars[firstRecord]) == 0 || len(r.sent) != 2 || !strings.HasPrefix(r.sent[1], "stop a") {
		t.Errorf("got the records %v and the requests %q, want a new record and a stop", r.nomad.vars, r.sent)
	}
	r.wantHeld(second, "in use by pod ns/first")
	r.podRuns = false
	if keep(); len(r.nomad.vars) > 0 || r.Ledger.Check(r.holderOf(second)).Wait {
		t.Errorf("the claim is still reserved: %v", r.nomad.vars)
	}
}

func (r *fixture) holderOf(pod *corev1.Pod) reservation.Holder {
	h, _ := reservation.OfPod(pod, false, r.objects.Claims(pod))
	return h
}

func TestReservationOfAnotherCluster(t *testing.T) {
	r := newClaimFixture(t)
	r.withClientX().connected = true
	r.report("former")
	r.AgentConnected("x")
	second := r.createWithClaim("second", false, false)
	r.wantHeld(second, "pod ns/first of cluster former on Nomad client rack-1. If that cluster is gone, run: "+
		"nomad job stop -namespace="+r.pods.namespaces[0]+" k8s-former-first")
	r.wantAgentCalls() // that cluster may be alive
	if r.reservations[0].Active = false; r.Ledger.Check(r.holderOf(second)).Wait {
		t.Error("the claim is still reserved")
	}
}

// Nomad has lost the job and the reservation of a pod, and its agent does not answer.
func TestSilentAgentHoldsOnlyItsVolumes(t *testing.T) {
	for _, source := range []string{"nothing", "the pod", "the last ledger"} {
		r := newClaimFixture(t)
		r.withClientX()
		first, second := r.createWithClaim("first", false, false), r.createWithClaim("second", true, false)
		r.waitForObjects(first)
		r.waitForObjects(second)
		overwrite(r.Ledger, &reservation.Ledger{})
		switch h := r.holderOf(first); source {
		case "the pod":
			ranOnX(first)
			r.cachePod(first)
		case "the last ledger":
			h.Client, h.Allocation = "x", "a"
			r.Ledger.Inherited = []reservation.Holder{h}
		}
		r.loadLedger(t.Context())
		r.clock.Step(time.Minute)
		p := forClaims(r.unregistered(second))
		p.VM = true
		if _, v := r.claims.Check(p); v.Wait != (source != "nothing") {
			t.Errorf("%s knows the reservation: got %+v", source, v)
		}
	}
}
