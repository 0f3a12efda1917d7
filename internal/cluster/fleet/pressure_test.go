package fleet

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestRank(t *testing.T) {
	type usage = agentapi.DiskUsage
	consumer := func(name string, priority int32, request int64, containers ...usage) Consumer {
		requests := corev1.ResourceList{corev1.ResourceEphemeralStorage: *resource.NewQuantity(request, resource.BinarySI)}
		return Consumer{Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
			Priority: &priority, Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: requests}}},
		}}, Containers: containers}
	}
	shared := usage{Own: 5, EmptyDirs: map[string]int64{"a": 20, "b": 20}, EmptyDirInodes: 3}
	pods := []Consumer{
		consumer("within", -1, 900, usage{Own: 900, OwnInodes: 1}),
		consumer("critical", CriticalPriority, 0, usage{Own: 5000, OwnInodes: 5000, TimedOut: true}),
		consumer("important", 10, 0, usage{Own: 800, OwnInodes: 800}),
		consumer("above", 0, 480, usage{Own: 500, OwnInodes: 9}),
		consumer("volumes", 0, 0, shared, shared), // 50 bytes
		consumer("layer", 0, 0, usage{Own: 60, OwnInodes: 4}),
		consumer("huge", 20, 0, usage{}, usage{TimedOut: true}),
	}
	both := agentapi.FileSystem{EmptyDirs: true, Layers: true}
	for want, s := range map[string]Shortage{
		"huge layer volumes above important within": {FileSystem: both},
		"huge layer above volumes important within": {FileSystem: agentapi.FileSystem{Layers: true}},
		"huge volumes within layer above important": {FileSystem: agentapi.FileSystem{EmptyDirs: true}},
		"huge within above layer volumes important": {FileSystem: both, OfInodes: true},
	} {
		var got []string
		for _, c := range s.Rank(pods) {
			got = append(got, c.Pod.Name)
		}
		if !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%+v: got %s, want %s", s, got, want)
		}
	}
}

func TestDiskPressure(t *testing.T) {
	clients, clock, n := clientsOf("rr"), clocktesting.NewFakeClock(time.Now()), &translate.NodeProfile{}
	clients.list[0].Name = "first"
	f := New(clients, nil, clock)
	f.DiskPressure.TransitionPeriod.Duration = time.Minute
	observe := func(client string, bytes, inodes int64, want string) {
		t.Helper()
		got := fmt.Sprint(f.ObserveDisks(client, []agentapi.FileSystem{
			{Bytes: agentapi.Space{Total: 1000, Available: 1000}},
			{Bytes: agentapi.Space{Total: 1000, Available: bytes}, Inodes: agentapi.Space{Total: 1000, Available: inodes}},
		}))
		if got != want {
			t.Errorf("%d bytes and %d inodes: got the shortage %q, want %q", bytes, inodes, got, want)
		}
	}
	pod, critical := &corev1.Pod{}, &corev1.Pod{Spec: corev1.PodSpec{Priority: new(int32(CriticalPriority))}}
	steer := func(pod *corev1.Pod, want string) {
		t.Helper()
		job := &api.Job{TaskGroups: []*api.TaskGroup{{Tasks: []*api.Task{{}}}}}
		got := f.Steer(pod, job, n)
		for _, k := range job.Constraints {
			got += " not " + k.RTarget
		}
		if got != want {
			t.Errorf("got the placement %q, want %q", got, want)
		}
	}
	observe("c0", 100, 50, "<nil>")
	steer(pod, "")
	observe("c0", 99, 50, "ephemeral-storage. Threshold quantity: 100, available: 99.")
	steer(pod, " not c0")
	observe("c1", 100, 49, "inodes. Threshold quantity: 50, available: 49.")
	steer(pod, "each Nomad client that can run the pod has disk pressure not c0 not c1")
	steer(critical, "")

	unplaced := &api.AllocationMetric{ConstraintFiltered: map[string]int{"${node.unique.id} != c0": 1}}
	clock.Step(59 * time.Second)
	observe("c0", 100, 50, "<nil>")
	if got := f.Explain(pod, unplaced, n); got != "; clients with disk pressure: first" ||
		f.RoomAgain(pod, unplaced, n) {
		t.Errorf("the pressure has ended before the transition period: %s", got)
	}
	clock.Step(time.Second)
	observe("c0", 100, 50, "<nil>")
	if got := f.Explain(pod, unplaced, n); got != "" || !f.RoomAgain(pod, unplaced, n) {
		t.Errorf("the pressure has not ended after the transition period: %s", got)
	}
	steer(pod, " not c1") // without a report, the pressure stays
}

// By default, a large disk has the reserves of a kubelet: those of nodefs, and those of imagefs where Docker writes.
func TestReserveIsTheKubelets(t *testing.T) {
	const size, inodes = 2000 << 30, 100_000_000
	f := New(clientsOf("r"), nil, clocktesting.NewFakeClock(time.Now()))
	for percent, fs := range map[int64]agentapi.FileSystem{10: {EmptyDirs: true}, 15: {EmptyDirs: true, Layers: true}} {
		short := func(lessBytes, lessInodes int64) bool {
			fs.Bytes = agentapi.Space{Total: size, Available: size*percent/100 - lessBytes}
			fs.Inodes = agentapi.Space{Total: inodes, Available: inodes/20 - lessInodes}
			return f.ObserveDisks("c0", []agentapi.FileSystem{fs}) != nil
		}
		if short(0, 0) || !short(1, 0) || !short(0, 1) {
			t.Errorf("want a reserve of %d%% of the bytes and 5%% of the inodes, got %+v", percent, f.Reserve(fs))
		}
	}
}
