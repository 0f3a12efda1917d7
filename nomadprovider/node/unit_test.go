package node

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
)

func TestReadinessHysteresis(t *testing.T) {
	start := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	outage := fault{reason: ReasonNomadUnreachable, message: "unreachable"}
	noClients := fault{reason: ReasonNoReadyClients}
	sec := time.Second
	type step struct {
		at    time.Duration
		f     fault
		ready bool
	}
	for name, tc := range map[string]struct {
		was   bool
		steps []step
	}{
		"a new node is not ready before Nomad answers": {false, []step{
			{0, outage, false}, {sec, fault{}, true}}},
		"ready during a short outage": {true, []step{
			{0, fault{}, true}, {1 * sec, outage, true}, {39 * sec, outage, true}, {40 * sec, fault{}, true}}},
		"not ready during a long outage": {true, []step{
			{0, fault{}, true}, {1 * sec, outage, true}, {41 * sec, outage, false}, {42 * sec, outage, false},
			{43 * sec, fault{}, true}}},
		"short outages are counted separately": {true, []step{
			{0, outage, true}, {30 * sec, fault{}, true}, {31 * sec, outage, true}, {60 * sec, outage, true},
			{71 * sec, outage, false}}},
		"an outage continues if its reason changes": {true, []step{
			{0, outage, true}, {30 * sec, noClients, true}, {40 * sec, noClients, false}}},
		"a fault counts from its beginning": {true, []step{
			{50 * sec, fault{reason: ReasonNomadUnreachable, since: start}, false}}},
	} {
		t.Run(name, func(t *testing.T) {
			r := readiness{after: 40 * time.Second, ready: tc.was}
			for _, s := range tc.steps {
				got := r.update(start.Add(s.at), s.f)
				if got.ready != s.ready {
					t.Errorf("after %s: ready = %v", s.at, got.ready)
				}
				if got.ready && s.f.reason != "" && got.recheck <= 0 {
					t.Errorf("after %s: no recheck", s.at)
				}
			}
		})
	}
}

func client(name string, mhz, cores int64) nomadclients.ClientInfo {
	return nomadclients.ClientInfo{
		ID: name, Name: name, Pool: "default", Datacenter: "dc1", Arch: "amd64",
		Status: api.NodeStatusReady, Eligible: true, MHz: mhz, Cores: cores, MemoryMB: 1024, DiskMB: 2048,
	}
}

func TestSummarize(t *testing.T) {
	a, b := client("a", 2000, 2), client("b", 6000, 2)
	b.ReservedMHz, b.ReservedMemoryMB, b.ReservedDiskMB = 3000, 24, 48
	b.Devices = map[string]int64{"nvidia.com/gpu": 2}
	down, drained, other, dc := client("c", 9000, 1), client("d", 1, 1), client("e", 1, 1), client("f", 1, 1)
	down.Status, drained.Eligible, other.Pool, dc.Datacenter = api.NodeStatusDown, false, "gpu", "dc2"
	down.MHz = 4000
	down.Cores = 2

	s := summarize([]nomadclients.ClientInfo{a, b, down, drained, other, dc}, "default", []string{"dc1"}, 10)
	if s.members != 4 || s.ready != 2 || s.mhzPerCore != 3000 {
		t.Errorf("members %d, ready %d, MHz per core %d", s.members, s.ready, s.mhzPerCore)
	}
	for name, want := range map[corev1.ResourceName][2]string{
		corev1.ResourceCPU:              {"2666m", "1666m"}, // 8000 and 5000 MHz, 3000 MHz per core
		corev1.ResourceMemory:           {"2Gi", "2024Mi"},
		corev1.ResourceEphemeralStorage: {"4Gi", "4048Mi"},
		corev1.ResourcePods:             {"20", "20"},
		"nvidia.com/gpu":                {"2", "2"},
	} {
		got := [2]string{quantity(s.capacity, name), quantity(s.allocatable, name)}
		if got != want {
			t.Errorf("%s: capacity and allocatable %v, want %v", name, got, want)
		}
	}
	if n := summarize([]nomadclients.ClientInfo{a, other, dc}, "all", []string{"dc*"}, 1).members; n != 3 {
		t.Errorf("pool all in dc*: %d members", n)
	}
	if e := summarize(nil, "default", nil, 10); e.mhzPerCore != 1000 || quantity(e.capacity, corev1.ResourceCPU) != "0" {
		t.Errorf("an empty pool: %+v", e)
	}
}

func quantity(l corev1.ResourceList, name corev1.ResourceName) string {
	q := l[name]
	return q.String()
}

func TestMergeTaints(t *testing.T) {
	taint := func(key, value string) corev1.Taint {
		return corev1.Taint{Key: key, Value: value, Effect: corev1.TaintEffectNoSchedule}
	}
	own, foreign, old := taint("own", "1"), taint("node.kubernetes.io/not-ready", ""), taint("old", "")
	present := []corev1.Taint{foreign, old, taint("own", "changed by hand")}
	got := mergeTaints(present, []corev1.Taint{own}, taintNames([]corev1.Taint{old, own}))
	if !sameTaints(got, []corev1.Taint{own, foreign}) {
		t.Errorf("taints: %v", got)
	}
	if got := mergeTaints([]corev1.Taint{old}, nil, ""); !sameTaints(got, []corev1.Taint{old}) {
		t.Errorf("the taint of somebody else was removed: %v", got)
	}
}

func TestLabels(t *testing.T) {
	l := labels("burst", "gpu", "eu", "cni/netbridge", poolSummary{arch: "arm64"},
		map[string]string{"zone": "a", "type": "no", corev1.LabelTopologyRegion: "mine"})
	for k, want := range map[string]string{
		"type": "virtual-kubelet", corev1.LabelHostname: "burst",
		corev1.LabelArchStable: "arm64", corev1.LabelOSStable: "linux",
		"nomad-kubelet.io/node-pool": "gpu", "nomad-kubelet.io/region": "eu",
		"zone": "a", corev1.LabelTopologyRegion: "mine",
		corev1.LabelNodeExcludeBalancers: "true", "nomad-kubelet.io/network": "cni-netbridge",
	} {
		if l[k] != want {
			t.Errorf("%s = %q, want %q", k, l[k], want)
		}
	}
}
