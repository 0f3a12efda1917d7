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

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// someClients is a Nomad with the given clients. Only those with an Agent are connected.
type someClients struct {
	fleet.Clients
	all []nomadclients.ClientInfo
}

func (*someClients) Synced() bool                       { return true }
func (*someClients) Healthy() (bool, time.Time, string) { return true, epoch.Add(-time.Hour), "" }
func (c *someClients) List() []nomadclients.ClientInfo  { return c.all }
func (c *someClients) Client(id string) (nomadclients.ClientInfo, bool) {
	for _, info := range c.all {
		if info.ID == id {
			return info, true
		}
	}
	return nomadclients.ClientInfo{}, false
}

func readyClient(id, name string) nomadclients.ClientInfo {
	return nomadclients.ClientInfo{ID: id, Name: name, Status: api.NodeStatusReady, Eligible: true, Agent: "5", HostIP: "address-of-" + id}
}

func (r *fixture) withClients(all ...nomadclients.ClientInfo) *someClients {
	c := &someClients{all: all}
	for i := range all {
		all[i].Pool, all[i].Datacenter = "default", "dc1"
	}
	r.setFleet(fleet.New(c, func(id string) bool { info, _ := c.Client(id); return info.Agent != "" }, r.clock))
	return c
}

// runsOnX gives a pod the status of allocation a1 on client x.
func (r *fixture) runsOnX(pod *corev1.Pod) {
	ranOnX(pod)
	r.save(pod)
}

func (r *fixture) save(pod *corev1.Pod) {
	r.must(0, r.kube.Tracker().Update(corev1.SchemeGroupVersion.WithResource("pods"), pod, pod.Namespace))
	r.cachePod(pod)
}

func (r *fixture) hasSent(prefix string) bool {
	return slices.ContainsFunc(r.sent, func(s string) bool { return strings.HasPrefix(s, prefix) })
}

// The snapshot is from a time when the pod's job waited for room. Since then, the pod has started on x as a1. The
// restored Nomad places the job again, on y. [fixture.place] gives that allocation the pod's UID as its ID.
func TestSnapshotOfAnUnplacedJob(t *testing.T) {
	for _, name := range []string{"with a claim", "without a claim"} {
		t.Run(name, func(t *testing.T) {
			r := newClaimFixture(t)
			r.withClients(readyClient("x", "rack-1"), readyClient("y", "rack-2"))
			pod := r.createWithClaim("first", false, false)
			if name == "without a claim" {
				pod.Spec.Volumes, pod.Spec.Containers[0].VolumeMounts = nil, nil
			}
			r.runsOnX(pod)
			r.waitForObjects(pod)
			r.runs[agentapi.ContainerName("a1", "web")] = agentapi.Run{Run: podruns.Run{ID: "id", Started: epoch}}
			r.podRuns = true
			if h := r.holderOf(pod); len(h.Uses) > 0 {
				data, _ := json.Marshal(h)
				r.reservations = []heldclaims.Report{{
					Record: heldclaims.Record{Cluster: "c1", Namespace: r.pods.namespaces[0], Holder: data},
					Client: "x", Allocation: "a1", Active: true,
				}}
			}
			r.nomad.answer("GET allocation/a1", http.StatusNotFound, "")
			r.addJob(pod.UID, "ns/first")
			r.place(pod.UID, "y", "pending")
			r.reloadLedger() // nomad-kubelet has restarted
			r.AgentConnected("x")
			for range 3 {
				r.mustReconcile(pod)
				r.clock.Step(time.Minute)
			}
			if r.hasSent("first ") {
				h, _ := r.Ledger.Get(pod.UID)
				t.Errorf("a second copy on y has got its files while a1 runs on x; a1 was told to stop: %t; "+
					"the ledger has allocation %q on %q", r.hasSent("stop a1"), h.Allocation, h.Client)
			}
		})
	}
}

// Nomad's servers are lost, and client x has not returned. Its pod still writes.
func TestAnotherClientCannotEndALostPod(t *testing.T) {
	for name, c := range map[string]struct{ annotation, nameOfY string }{
		"control":                       {"rack-1", "rack-2"},
		"a user changes the annotation": {"rack-2", "rack-2"},
		"two clients have one name":     {"rack-1", "rack-1"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newClaimFixture(t)
			r.withClients(readyClient("y", c.nameOfY))
			first, second := r.createWithClaim("first", false, false), r.createWithClaim("second", false, false)
			r.runsOnX(first)
			first.Annotations[translate.AnnotationClient] = c.annotation
			r.save(first)
			r.waitForObjects(first)
			r.reloadLedger()
			for range 3 {
				r.mustReconcile(first)
				r.clock.Step(time.Minute)
			}
			if phase := r.read(first).Status.Phase; phase != corev1.PodRunning {
				t.Errorf("the pod is %s, although its client has never answered", phase)
			}
			if r.step(second, "PUT jobs") {
				t.Error("a second pod gets the ReadWriteOnce volume on another client")
			}
		})
	}
}

// etcd is restored. The pod has ended since the backup, and its client was drained or removed.
func TestLostPodOfARetiredClientIsReplaced(t *testing.T) {
	for name, clients := range map[string][]nomadclients.ClientInfo{
		"control": {{ID: "x", Name: "rack-1", HostIP: "address-of-x", Status: api.NodeStatusDown, StatusSince: epoch}},
		"drained": {{ID: "x", Name: "rack-1", HostIP: "address-of-x", Status: api.NodeStatusReady}},
		"removed": nil,
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			r.withClients(append(clients, readyClient("y", "rack-2"), readyClient("z", "rack-3"))...)
			pod := r.pod(combine(ranOnX, func(p *corev1.Pod) {
				p.Spec.Tolerations = []corev1.Toleration{{
					Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists,
					Effect: corev1.TaintEffectNoExecute, TolerationSeconds: new(int64(300)),
				}}
			}))
			for range 24 {
				r.mustReconcile(pod)
				r.clock.Step(time.Hour)
				for _, a := range r.kube.Actions() {
					if a.Matches("delete", "pods") {
						return
					}
				}
			}
			if phase := r.read(pod).Status.Phase; phase == corev1.PodRunning {
				t.Errorf("after a day, the pod is neither failed nor evicted, so no controller replaces it: %s",
					<-r.events.Events)
			}
		})
	}
}

// The pod is newer than Nomad's snapshot, and has a container of kubectl debug in allocation e1.
func TestLostPodWithADebugContainer(t *testing.T) {
	r := newClaimFixture(t)
	r.withClients(readyClient("x", "rack-1"))
	first := r.createWithClaim("first", false, false)
	r.runsOnX(first)
	first.Spec.EphemeralContainers = []corev1.EphemeralContainer{{
		EphemeralContainerCommon: corev1.EphemeralContainerCommon{Name: "debug", Image: "img"},
	}}
	first.Status.EphemeralContainerStatuses = []corev1.ContainerStatus{{
		Name: "debug", ContainerID: translate.ContainerID("e1", "debug"),
		State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
	}}
	r.save(first)
	r.waitForObjects(first)
	name := agentapi.ContainerName("a1", "web")
	r.runs[name], r.podRuns = agentapi.Run{Run: podruns.Run{ID: "id", Started: epoch}}, true
	r.nomad.answer("GET allocation/a1", http.StatusNotFound, "")
	r.runs[agentapi.ContainerName("e1", "debug")] = r.runs[name]
	r.nomad.answer("GET allocation/e1", http.StatusNotFound, "")
	r.reloadLedger()
	for range 10 {
		r.mustReconcile(first)
		r.clock.Step(time.Hour)
		if r.hasSent("stop a1") { // the agent obeys
			r.runs[name] = agentapi.Run{Run: podruns.Run{ID: "id", Started: epoch, Ended: epoch}}
		}
		if r.hasSent("stop e1") {
			r.runs[agentapi.ContainerName("e1", "debug")], r.podRuns = r.runs[name], false
		}
	}
	if _, held := r.Ledger.Get(first.UID); held {
		t.Errorf("the pod is %s, and still holds its claim; the agent got %q", r.read(first).Status.Phase, r.sent)
	}
}

// Kubernetes and Nomad are restored to before the end of a pod.
func TestPodWithoutRecordsEnds(t *testing.T) {
	for name, c := range map[string]struct {
		run             podruns.Run
		connected, ends bool
	}{
		"no record":           {connected: true, ends: true},
		"no agent":            {},
		"waits after a crash": {run: podruns.Run{Allocation: "dir"}, connected: true},
	} {
		r := newFixture(t)
		r.behind, r.runs["web-a1"] = true, agentapi.Run{Run: c.run}
		r.setFleet(fleet.New(&oneClient{status: api.NodeStatusReady}, func(string) bool { return c.connected }, r.clock))
		pod, e := r.pod(withStatus), entry("running", tasks{"web": running(0, epoch)})
		for _, want := range []bool{false, c.ends} {
			if d := r.newPass(pod, e, true).Disruption(); (d.Reason == pass.ReasonAllocLost) != want {
				t.Errorf("%s, after %s: got %+v", name, r.clock.Since(epoch), d)
			}
			r.clock.Step(pass.RecordPatience)
		}
	}
}
