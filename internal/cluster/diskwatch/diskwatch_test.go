package diskwatch

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

type fixture struct {
	*Watch
	clock   *clocktesting.FakeClock
	evicted []string
}

func newFixture() *fixture {
	f := &fixture{clock: clocktesting.NewFakeClock(time.Unix(1e9, 0))}
	f.Watch = &Watch{
		Client: "client", Clock: f.clock, Fleet: fleet.New(nil, nil, f.clock), freeing: map[types.UID]time.Time{},
		Nodes:   func() []string { return nil },
		Evict:   func(pod types.UID, _ string) { f.evicted = append(f.evicted, string(pod)) },
		Evicted: func(pod *corev1.Pod) bool { return slices.Contains(f.evicted, pod.Name) },
	}
	return f
}

func (f *fixture) fullDisk() *fleet.Shortage {
	return f.Fleet.ObserveDisks("client", []agentapi.FileSystem{{Layers: true, Bytes: agentapi.Space{Total: 1000}}})
}

func running(name string) Pod {
	return Pod{
		Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}}, HasFiles: true,
		Alloc: &api.Allocation{ID: name, TaskStates: map[string]*api.TaskState{"web": {}}},
	}
}

// A VM counts like any pod. A pod that does not free its files delays the next eviction only for a while.
func TestEvictOneAtATime(t *testing.T) {
	f, pods := newFixture(), []Pod{running("small"), running("terminating"), running("vm")}
	pods[1].DeletionTimestamp, pods[2].VM = &metav1.Time{Time: f.clock.Now().Add(time.Hour)}, true
	usage := map[string]agentapi.DiskUsage{}
	for i, p := range pods {
		usage[agentapi.ContainerName(p.Name, "web")] = agentapi.DiskUsage{Own: int64(i+1) << 20}
	}
	for _, want := range []string{"", "vm", "vm terminating", "vm terminating small"} {
		if got := strings.Join(f.evicted, " "); got != want {
			t.Fatalf("got the evicted pods %q, want %q", got, want)
		}
		if f.evictFirst(f.fullDisk(), usage, pods) && !f.reclaim(t.Context(), pods) {
			t.Errorf("after %q: the next eviction does not wait", want)
		}
		if f.clock.Step(freeTimeout); f.reclaim(t.Context(), pods) {
			t.Errorf("after %q: the next eviction still waits", want)
		}
	}
}

// A claim above its size needs two measurements. If it grows, its writer goes, and not a larger pod.
func TestClaimGrowth(t *testing.T) {
	const mi = 1 << 20
	for name, c := range map[string]struct {
		growth, loss     int64
		unmeasured, want string
	}{
		"grows":                        {growth: 4096, want: "writer"},
		"rests":                        {loss: mi, want: "large"},
		"too deep, and the disk fills": {unmeasured: "deep", loss: mi, want: "writer"},
		"too deep, and the disk rests": {unmeasured: "deep", want: "large"},
	} {
		f, pods := newFixture(), []Pod{running("writer"), running("large")}
		usage := map[string]agentapi.DiskUsage{agentapi.ContainerName("large", "web"): {Own: 100 * mi}}
		for round := range int64(2) {
			s, claim := f.fullDisk(), fleet.Claim{Name: "data", Size: mi}
			s.Bytes.Available -= round * c.loss
			claim.Bytes, claim.Unmeasured = 2*mi+round*c.growth, c.unmeasured
			f.measuredClaims = map[types.UID][]fleet.Claim{"writer": {claim}}
			f.evictFirst(s, usage, pods)
		}
		if got := strings.Join(f.evicted, " "); got != c.want {
			t.Errorf("%s: got the evicted pods %q, want %q", name, got, c.want)
		}
	}
}
