//go:build linux

package volumeops

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/watch"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// informer watches the PersistentVolumes. Its requests are no steps.
func (w *world) informer(term context.Context) cache.SharedInformer {
	kube := &fake.Clientset{}
	kube.AddReactor("*", "*", k8stesting.ObjectReaction(w.objects))
	kube.AddWatchReactor("*", func(k8stesting.Action) (bool, watch.Interface, error) {
		events, err := w.objects.Watch(pvResource, "")
		return true, events, err
	})
	informer := coreinformers.NewPersistentVolumeInformer(kube, 0, nil)
	go informer.RunWithContext(term)
	return informer
}

func (w *world) connected(client string) (is bool) {
	w.locked(func() { is = client != w.silent })
	return is
}

func (w *world) suspects(claim *corev1.PersistentVolumeClaim, want string) {
	w.t.Helper()
	suspects, err := w.leader.Suspects(w.t.Context(), claim, ownHandle(claim))
	var got []string
	for _, s := range suspects {
		got = append(got, fmt.Sprintf("%s on %s, silent: %t", s.Volume, s.Client, s.Silence != nil))
	}
	if w.must(err); strings.Join(got, "; ") != want {
		w.t.Errorf("claim %s has the suspects %q, want %q", claim.Name, got, want)
	}
}

func TestSilentAgentBlocksOnlyWhatItMayHold(t *testing.T) {
	inWorld(t, func(w *world) {
		filled, unused, adopter := w.addClaim("filled", ""), w.addClaim("unused", ""), w.addClaim("adopter", "")
		w.leave("b", ownHandle(filled), volumeapi.Label{})
		w.leave("b", "adopted", volumeapi.Label{UID: adopter.UID})
		time.Sleep(time.Minute)
		w.locked(func() { w.silent = "b"; w.restart("leader") })
		w.leader.Catalog.AgentConnected("a")
		time.Sleep(time.Minute)
		w.suspects(w.addClaim("new", ""), "")
		w.suspects(unused, "pvc-unused-uid on b, silent: true")

		w.locked(func() { w.silent = "" })
		w.leader.Catalog.AgentConnected("b")
		time.Sleep(time.Minute)
		w.suspects(adopter, "adopted on b, silent: false")
		w.locked(func() { w.silent = "b" })
		w.suspects(unused, "")
		w.suspects(filled, "pvc-filled-uid on b, silent: true")

		// etcd goes back in time under the same leader.
		w.leader.Made(unused, localpv.Place{Client: "a", Volume: ownHandle(unused)})
		w.suspects(unused, "pvc-unused-uid on a, silent: false")
	})
}

// agentless is a world in which client b has no agent.
type agentless struct {
	*world
	b client
}

func (a agentless) List() []client { return []client{a.world.List()[0], a.b} }

func (a agentless) Client(id string) (client, bool) {
	if id == a.b.ID {
		return a.b, true
	}
	return a.world.Client(id)
}

// etcd is restored, and a Pending claim may have data on a client that was drained since. The claim's event says to
// make the client eligible. The provisioner tries again before the agent has connected.
func TestClientWithoutAgentMayHaveData(t *testing.T) {
	for name, tc := range map[string]struct {
		b client
		// changed is when Nomad has last changed the client, from the creation of the claim.
		changed time.Duration
		suspect bool
	}{
		"drained":                    {client{}, time.Second, true},
		"eligible again":             {client{Eligible: true}, time.Second, true},
		"drained, Docker is stopped": {client{LacksRuntime: true}, time.Second, true},
		"without our runtime":        {client{Eligible: true, LacksRuntime: true}, time.Second, false},
		"outside the pool":           {client{Eligible: true, Pool: "other"}, time.Second, false},
		"no agent since before":      {client{Eligible: true}, -time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				claim, b, o := w.addClaim("filled", ""), tc.b, w.leader.Options
				b.ID, b.Status, b.StatusSince = "b", "ready", time.Now().Add(tc.changed)
				time.Sleep(time.Minute)
				o.Clients, o.Catalog = agentless{w, b}, NewCatalog()
				o.Nodes = []Node{{Name: "nomad", Pool: "nomad", Has: func(c client) bool { return c.Pool == "" }}}
				w.locked(func() { w.silent, w.leader = "b", Start(w.t.Context(), o) })
				o.Catalog.AgentConnected("a")
				time.Sleep(time.Hour)
				want := ""
				if tc.suspect {
					want = "pvc-filled-uid on b, silent: true"
				}
				w.suspects(claim, want)
				w.suspects(w.addClaim("new", ""), "")
			})
		})
	}
}

func TestNewClaimLearnsOfEarlierData(t *testing.T) {
	inWorld(t, func(w *world) {
		events := record.NewFakeRecorder(10)
		time.Sleep(time.Minute)
		w.leader.Recorder = events
		w.must(os.Mkdir(w.path("a/unlabelled"), 0o700))
		w.leave("a", "earlier", volumeapi.Label{Cluster: "ours", Namespace: "n", Claim: "db", UID: "earlier"})
		w.leave("a", "other-cluster", volumeapi.Label{Cluster: "production", Namespace: "n", Claim: "db", UID: "theirs"})
		w.leave("a", "other-namespace", volumeapi.Label{Cluster: "ours", Namespace: "m", Claim: "db", UID: "theirs"})
		w.leader.Catalog.AgentConnected("a")
		time.Sleep(time.Minute)
		for _, name := range []string{"db", "other"} {
			claim := w.addClaim(name, "")
			w.suspects(claim, "")
			w.leader.Made(claim, localpv.Place{Client: "b", Volume: ownHandle(claim)})
		}
		if len(events.Events) != 1 || !strings.Contains(<-events.Events, "Client a has volume earlier") {
			t.Error("want one event about the earlier data")
		}
	})
}
