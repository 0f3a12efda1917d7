package logkeeper

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
)

// world has one client, with an agent that answers like package podlogs.
type world struct {
	t           *testing.T
	marks       map[types.UID]keptlogs.Pod
	allocations map[string]bool
	cached      map[types.UID]bool
	kube        *fake.Clientset
	guarding    bool
	err         error
}

func newWorld(t *testing.T) *world {
	return &world{
		t: t, marks: map[types.UID]keptlogs.Pod{}, allocations: map[string]bool{}, cached: map[types.UID]bool{},
		kube: fake.NewClientset(),
	}
}

func (w *world) send(_ context.Context, _ string, r keptlogs.Request) (keptlogs.Answer, error) {
	a := keptlogs.Answer{Left: map[types.UID][]string{}}
	if w.err != nil {
		return a, w.err
	}
	for _, pod := range r.Keep {
		w.marks[pod.UID] = pod
	}
	for _, uid := range r.Release {
		if id := w.marks[uid].Allocation; w.allocations[id] {
			a.Left[uid] = []string{id}
		} else {
			delete(w.marks, uid)
		}
	}
	if r.List != "" {
		a.Pods = slices.Collect(maps.Values(w.marks))
	}
	return a, nil
}

func (w *world) newLeader() *Keeper {
	k := New(Options{
		Cluster: "c", Kube: w.kube, Send: w.send, Connected: func(string) bool { return true },
		InUse: func(uid types.UID) bool { return w.cached[uid] }, Guarding: func() bool { return w.guarding },
		Collect: func(_ context.Context, _, id string) { delete(w.allocations, id) },
	})
	k.warm = time.Now().Add(-time.Second)
	w.t.Cleanup(k.Stop)
	return k
}

func (w *world) start(k *Keeper, name string) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name)}}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{{ContainerID: "nomad://of-" + name + "/c"}}
	w.cached[pod.UID] = true
	k.Keep(pod, "client", "of-"+name)
	return pod
}

// want runs one round.
func (w *world) want(k *Keeper, wantDone bool, marks ...types.UID) {
	w.t.Helper()
	done, err := k.sync(w.t.Context(), "client")
	if got := slices.Sorted(maps.Keys(w.marks)); done != wantDone || !slices.Equal(got, marks) {
		w.t.Fatalf("the agent keeps %v, want %v; done: %t (error: %v)", got, marks, done, err)
	}
}

func TestLifeOfLogs(t *testing.T) {
	w := newWorld(t)
	k := w.newLeader()
	w.start(k, "deleted")
	w.start(k, "purged")
	w.err = errors.New("the agent has stopped")
	w.want(k, false)
	w.err = nil
	w.want(k, true, "deleted", "purged")

	// Nobody else collects the allocation of a job that was purged before.
	w.allocations["of-purged"] = true
	for uid := range w.marks {
		k.Deleted(uid)
	}
	w.want(k, true, "deleted", "purged") // they still have jobs
	clear(w.cached)
	w.want(k, false, "purged")
	w.want(k, true)
	if asked := w.kube.Actions(); len(asked) > 0 {
		t.Errorf("reported deletions have caused the requests %v", asked)
	}
}

func TestNewLeader(t *testing.T) {
	w := newWorld(t)
	k := w.newLeader()
	stays, elsewhere, again := w.start(k, "stays"), w.start(k, "elsewhere"), w.start(k, "again")
	w.start(k, "deleted")
	w.want(k, true, "again", "deleted", "elsewhere", "stays")

	again.UID = "new"
	w.cached, w.kube, w.guarding = map[types.UID]bool{"stays": true}, fake.NewClientset(elsewhere, again), true
	k = w.newLeader()
	k.AgentConnected("client")
	w.want(k, false, "again", "deleted", "elsewhere", "stays")
	w.guarding = false
	w.want(k, false, "elsewhere", "stays")
	for range 20 {
		k.Keep(stays, "earlier client", "never started")
		if got := k.Client(t.Context(), stays); got != "client" {
			t.Fatalf("the logs are on %q", got)
		}
	}
}

func TestAgentIsUpgraded(t *testing.T) {
	w := newWorld(t)
	k := w.newLeader()
	w.err = errors.ErrUnsupported
	pod := w.start(k, "p")
	if w.want(k, true); k.Client(t.Context(), pod) != "" {
		t.Error("an earlier agent counts as one that keeps logs")
	}
	w.err = nil
	k.AgentConnected("client")
	w.start(k, "p") // the next pass
	w.want(k, true, "p")
}
