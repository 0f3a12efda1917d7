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

func TestNewClaimLearnsOfEarlierData(t *testing.T) {
	inWorld(t, func(w *world) {
		events := record.NewFakeRecorder(10)
		time.Sleep(time.Minute)
		w.leader.Recorder = events
		w.must(os.Mkdir(w.path("a/unlabelled"), 0o700))
		w.leave("a", "earlier", volumeapi.Label{Namespace: "n", Claim: "db", UID: "earlier"})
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
