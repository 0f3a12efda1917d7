package fleet

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// listed is a fixed list of clients.
type listed struct {
	noClients
	list      []nomadclients.ClientInfo
	unhealthy bool
}

func (l *listed) List() []nomadclients.ClientInfo    { return l.list }
func (l *listed) Healthy() (bool, time.Time, string) { return !l.unhealthy, time.Time{}, "" }

// clientsOf returns one client for each letter: r is ready, x is disconnected, d is down. A space starts a datacenter.
func clientsOf(letters string) *listed {
	statuses := map[rune]string{'r': api.NodeStatusReady, 'x': api.NodeStatusDisconnected, 'd': api.NodeStatusDown}
	l := &listed{}
	for dc, word := range strings.Fields(letters) {
		for _, letter := range word {
			l.list = append(l.list, nomadclients.ClientInfo{
				ID: fmt.Sprint("c", len(l.list)), Datacenter: fmt.Sprint("dc", dc), Status: statuses[letter], Eligible: true,
			})
		}
	}
	return l
}

// The first two clients are lost. The result is the wait for the second one, after the first has been evicted.
func TestMayEvict(t *testing.T) {
	for clients, want := range map[string]string{
		"xxr":          "10s",
		"xxxrrr":       "10s",
		"xxrdddd":      "10s", // clients that were shut down do not count
		"xxx r":        "10s", // a whole datacenter
		"xxxrr":        "paused",
		"xxxr rrrrrrr": "paused",
		"xx x":         "paused",
		strings.Repeat("x", 40) + strings.Repeat("r", 11): "1m40s",
	} {
		l, clock, n := clientsOf(clients), clocktesting.NewFakeClock(time.Now()), &translate.NodeProfile{}
		f := New(l, nil, clock)
		first, paused := f.MayEvict(l.list[0], n)
		wait, _ := f.MayEvict(l.list[1], n)
		if got := map[bool]string{true: "paused", false: wait.String()}[paused]; got != want || paused != (first > 0) {
			t.Errorf("%s: got %s, and %s for the first client, want %s", clients, got, first, want)
		}
		if paused {
			continue
		}
		clock.Step(wait)
		for _, c := range l.list[:2] {
			if wait, _ := f.MayEvict(c, n); wait != 0 {
				t.Errorf("%s: client %s still waits for %s", clients, c.ID, wait)
			}
		}
		l.unhealthy = true
		if _, paused := f.MayEvict(l.list[0], n); !paused {
			t.Errorf("%s: pods are evicted while Nomad is unreachable", clients)
		}
	}
}

func TestToleration(t *testing.T) {
	const key, exists = corev1.TaintNodeUnreachable, corev1.TolerationOpExists
	for _, c := range []struct {
		tolerations []corev1.Toleration
		want        string
	}{
		{nil, "0s"},
		{[]corev1.Toleration{{Operator: exists}}, "forever"},
		{[]corev1.Toleration{{Operator: exists, Effect: corev1.TaintEffectNoSchedule}, {Key: key, Value: "x"}}, "0s"},
		{[]corev1.Toleration{{Key: "other"}, {Key: key, TolerationSeconds: new(int64(300))}, {Key: key}}, "5m0s"},
		{[]corev1.Toleration{{Key: key, TolerationSeconds: new(int64(-1))}}, "0s"},
	} {
		limit, forever := Toleration(&corev1.Pod{Spec: corev1.PodSpec{Tolerations: c.tolerations}})
		if got := map[bool]string{true: "forever", false: limit.String()}[forever]; got != c.want {
			t.Errorf("%v: got %s, want %s", c.tolerations, got, c.want)
		}
	}
}

func TestSteer(t *testing.T) {
	f, n := New(clientsOf("rrx"), nil, nil), &translate.NodeProfile{PodsPerClient: 3}
	newPod := func(uid, app string) *corev1.Pod {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: types.UID(uid), Labels: map[string]string{"app": app}}}
		p.Spec.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{
			{TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{}, MatchLabelKeys: []string{"app"}},
		}
		return p
	}
	f.Placed(newPod("1", "a"), "c0", n)
	f.Placed(newPod("2", "b"), "c1", n)
	f.Placed(newPod("3", "b"), "c1", n)
	// Each pod counts from the moment of the choice, because Nomad places it later.
	for i, want := range []string{
		"prefer c1",  // c0 has fewer pods, but one of this app
		"exclude c1", // c1 is full
		"exclude c1",
		"exclude c0 c1 refuse", // the third client is disconnected
	} {
		job := &api.Job{TaskGroups: []*api.TaskGroup{{Tasks: []*api.Task{{}}}}}
		refusal := f.Steer(newPod(fmt.Sprint("new", i), "a"), job, n)
		got := "exclude"
		if len(job.Affinities) > 0 {
			got = "prefer " + job.Affinities[0].RTarget
		}
		for _, k := range job.Constraints {
			got += " " + k.RTarget
		}
		if refusal != "" {
			got += " refuse"
		}
		if got != want {
			t.Errorf("pod %d: got %q, want %q", i, got, want)
		}
	}
}
