package autoscale

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// limitedPool has clients with 2 CPUs and 1Gi, and limits that allow ten of them.
type limitedPool struct {
	*view
	t      *testing.T
	scaler *Scaler
	all    []*corev1.Pod
}

func newLimitedPool(t *testing.T) *limitedPool {
	p := &limitedPool{view: testView(t), t: t, scaler: &Scaler{objects: newObjects(Options{Kube: fake.NewClientset()})}}
	p.scaler.Log, p.scaler.Fleet = hclog.NewNullLogger(), fleet.New(nil, nil, clock.RealClock{})
	p.Config.Limits = config.Limits{"cpu": 20, "memory": "10Gi", "pods": 200}
	p.Config.Autoscale.ScaleDownAfter.Duration = 0
	p.now = time.Date(2030, 1, 2, 0, 0, 0, 0, time.UTC)
	return p
}

func (p *limitedPool) create(n int, namespace, resources string) (last *corev1.Pod) {
	for range n {
		last = testPod(p.t, "spec: {tolerations: [{operator: Exists}], containers: [{name: c, image: i, resources: "+
			resources+"}]}")
		last.Namespace, last.UID = namespace, types.UID(fmt.Sprintf("00000000-0000-0000-0000-%012d", len(p.all)))
		p.all = append(p.all, last)
	}
	return last
}

func (p *limitedPool) emptyClient() *client {
	return &client{bin: bin{free: newClientSize(&p.Config)}, reachable: true}
}

// after returns the wanted clients, and how many pods of each namespace count for them.
func (p *limitedPool) after(d time.Duration) (clients int, pods map[string]int) {
	p.now, p.own, p.homeless, pods = p.now.Add(d), nil, nil, map[string]int{}
	p.scaler.seat(p.t.Context(), p.view, p.all)
	c, served := p.scaler.countPool(p.t.Context(), p.view, map[types.UID]event{})
	for uid := range served {
		pods[p.pods[uid].load.pod.Namespace]++
	}
	return c.wanted, pods
}

func TestLimitsCountWhatNomadReserves(t *testing.T) {
	p := newLimitedPool(t)
	p.create(100, "flood", "{requests: {memory: 1Mi}, limits: {memory: 1Gi}}")
	if clients, _ := p.after(0); clients != 10 {
		t.Errorf("got %d clients", clients)
	}
}

func TestNamespacesShareTheLimits(t *testing.T) {
	p := newLimitedPool(t)
	p.create(100, "flood", "{requests: {cpu: 2}}")
	p.create(8, "shop", "{requests: {cpu: 1}}")
	if _, got := p.after(0); !maps.Equal(got, map[string]int{"flood": 6, "shop": 8}) {
		t.Errorf("these pods count: %v", got)
	}
}

func TestClaimSeatsOnlyPodsThatCanRun(t *testing.T) {
	for name, c := range map[string]struct {
		owner  types.UID
		seated int
	}{"bound": {"claim", 2}, "not bound": {"other", 0}} {
		p := newLimitedPool(t)
		pv, claim := localpv.Note("pv", "unused", nil), &corev1.PersistentVolumeClaim{}
		pv.Spec.ClaimRef.UID, pv.Spec.CSI.VolumeAttributes = c.owner, map[string]string{translate.AttributeClient: "a"}
		claim.Namespace, claim.Name, claim.UID, claim.Spec.VolumeName = "flood", "data", "claim", pv.Name
		core := p.scaler.objects.factory.Core().V1()
		// A cache does not fail.
		_, _ = core.PersistentVolumes().Informer().GetStore().Add(pv),
			core.PersistentVolumeClaims().Informer().GetStore().Add(claim)
		p.create(1, "flood", "{requests: {cpu: 20}}")
		p.create(20, "flood", "{requests: {cpu: 1}}")
		for _, pod := range p.all {
			pod.Spec.NodeName, pod.Spec.Volumes = p.Config.Name, []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name},
			}}}
		}
		p.create(9, "shop", "{requests: {cpu: 2}}")
		p.clients = map[string]*client{"a": p.emptyClient()}
		if _, got := p.after(0); len(p.own) != c.seated || !maps.Equal(got, map[string]int{"shop": 9}) {
			t.Errorf("%s: %d pods have a seat, and these count: %v", name, len(p.own), got)
		}
	}
}

func TestPodThatLeavesItsClientUnused(t *testing.T) {
	p := newLimitedPool(t)
	pod := p.create(1, "flood", "{requests: {cpu: 1}}")
	for _, step := range []struct {
		what        string
		wait        time.Duration
		empty, want int
	}{
		{"new", 0, 0, 1},
		{"the cloud is slow", time.Hour, 0, 1},
		{"the client arrives", time.Second, 1, 1},
		{"it is still new", unusedAfter - time.Second, 1, 1},
		{"it is unused", time.Second, 1, 0},
		{"it stays", time.Hour, 1, 0},
		{"it is removed", unusedPause - time.Second, 0, 0},
		{"the pause is over", time.Second, 0, 1},
		{"another client arrives", time.Second, 1, 1},
		{"that is unused", unusedAfter, 1, 0},
		{"bound", time.Second, 0, 1},
	} {
		if p.clients = map[string]*client{}; step.empty > 0 {
			p.clients["a"] = p.emptyClient()
		}
		if step.what == "bound" {
			pod.Spec.NodeName = p.Config.Name
		}
		if got, _ := p.after(step.wait); got != step.want {
			t.Errorf("%s: got %d clients, want %d", step.what, got, step.want)
		}
	}
}

func TestPoolWithExposedClientOnlyGrows(t *testing.T) {
	p := newLimitedPool(t)
	p.clients, p.exposed = map[string]*client{"drained": {bin: bin{closed: true}, kept: true}, "empty": p.emptyClient()}, 1
	for pods, withheld := range []bool{true, true, false} {
		p.homeless = nil
		p.scaler.seat(t.Context(), p.view, p.all)
		c, _ := p.scaler.countPool(t.Context(), p.view, map[types.UID]event{})
		if c.withheld != withheld || !withheld && c.wanted != 3 {
			t.Errorf("with %d pods: got %+v", pods, c)
		}
		p.create(1, "default", "{requests: {memory: 1Gi}}")
	}
}
