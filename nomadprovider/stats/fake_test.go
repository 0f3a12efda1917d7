package stats

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// start is the start time of all containers.
var start = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

// at returns the time that many seconds after start.
func at(seconds float64) time.Time { return start.Add(time.Duration(seconds * float64(time.Second))) }

// fixture is a Gatherer with fake agents and a fake clock.
type fixture struct {
	*Gatherer
	clock   *clocktesting.FakeClock
	pods    []Pod
	clients []Client

	mu sync.Mutex
	// used is the CPU time of the running containers, by agentapi.ContainerName. Each machine uses one core.
	used map[string]time.Duration
	// unreachable are the clients whose agents fail.
	unreachable map[string]bool
	called      []string
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	b := &fixture{clock: clocktesting.NewFakeClock(start), used: map[string]time.Duration{},
		unreachable: map[string]bool{}}
	b.Gatherer = New(Options{
		Node: "burst", Agents: b, Clock: b.clock, Log: hclog.NewNullLogger(),
		Pods: func() []Pod { return b.pods }, Clients: func() []Client { return b.clients },
	})
	return b
}

// Usage implements [Agents].
func (b *fixture) Usage(_ context.Context, client string, of []agentapi.UsageTarget) (
	usages agentapi.Usages, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.called = append(b.called, client)
	if b.unreachable[client] {
		return usages, errors.New("unreachable")
	}
	now := b.clock.Now()
	usages.Machine = agentapi.Machine{
		Boot: "1", At: now, CPU: uint64(now.Sub(start.Add(-time.Hour))), CPUs: 2, Memory: 1000, Available: 700,
		Disk: 50, DiskUsed: 20, DiskFree: 30,
	}
	usages.Containers = map[string]agentapi.Usage{}
	for _, w := range of {
		used, runs := b.used[w.Container]
		if !runs {
			continue
		}
		u := agentapi.Usage{ID: w.Container, At: now, CPU: uint64(used), Memory: 100, WorkingSet: 60, RSS: 50,
			Cache: 45, Periods: 10, ThrottledPeriods: 4, Throttled: 5e9}
		if strings.Contains(w.Container, "vm") {
			u.Periods, u.Swap = 0, new(uint64(5))
		} else {
			disk := func(n uint64) map[string]uint64 { return map[string]uint64{"/dev/sda": n} }
			u.Cgroup = &agentapi.CgroupUsage{Reads: disk(1), Writes: disk(2), ReadBytes: disk(3), WrittenBytes: disk(4)}
		}
		if w.Network {
			u.Interfaces = []agentapi.Interface{{Name: "eth0", Rx: agentapi.Traffic{Bytes: 7, Packets: 1},
				Tx: agentapi.Traffic{Bytes: 9}}}
		}
		usages.Containers[w.Container] = u
	}
	return usages, nil
}

// calledClients returns the clients whose agents were called since the last call of calledClients, sorted.
func (b *fixture) calledClients() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	slices.Sort(b.called)
	out := strings.Join(b.called, " ")
	b.called = nil
	return out
}

// podOn returns a pod with running containers on a client.
func podOn(client, name string, containers ...string) Pod {
	started := metav1.NewTime(start)
	p := Pod{Object: &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID("uid-" + name)},
		Status:     corev1.PodStatus{StartTime: &started},
	}}
	for _, c := range containers {
		p.Object.Spec.Containers = append(p.Object.Spec.Containers, corev1.Container{Name: c})
		p.Object.Status.ContainerStatuses = append(p.Object.Status.ContainerStatuses,
			corev1.ContainerStatus{Name: c, Image: "img:1"})
		p.Containers = append(p.Containers, Container{Name: c, AllocID: name + "-alloc", Client: client, StartedAt: start})
	}
	return p
}
