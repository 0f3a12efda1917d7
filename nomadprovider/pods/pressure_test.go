package pods

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// fullDisk gives the client of the fixture disk pressure.
func (r *fixture) fullDisk() *fleet.Shortage {
	return r.Fleet.ObserveDisks("client", []agentapi.FileSystem{{Layers: true, Bytes: agentapi.Space{Total: 1000}}})
}

// A VM counts like any pod. A pod that does not free its files delays the next eviction only for a while.
func TestEvictOneAtATime(t *testing.T) {
	r := newFixture(t)
	w := &diskWatch{Controller: r.Controller, client: "client", freeing: map[types.UID]time.Time{}}
	var pods []*pass
	usage := map[string]agentapi.DiskUsage{}
	for i, name := range []string{"small", "terminating", "vm"} {
		pod := r.pod(func(p *corev1.Pod) { p.Name, p.UID = name, types.UID(name) })
		switch name {
		case "vm":
			pod.Spec.RuntimeClassName = new("nomad-vm")
		case "terminating":
			pod.DeletionTimestamp = &metav1.Time{Time: epoch.Add(time.Hour)}
		}
		e := entry(api.AllocClientStatusRunning, tasks{"web": running(0, epoch)})
		e.Allocs[0].ID = name
		pods = append(pods, r.newPass(pod, e, true))
		usage[agentapi.ContainerName(name, "web")] = agentapi.DiskUsage{Own: int64(i+1) << 20}
	}
	for _, want := range []string{"", "vm", "terminating vm", "small terminating vm"} {
		var evicted []string
		for _, p := range pods {
			if d := r.disruptionOf(p); d.reason == reasonEvicted && !d.ownFault {
				evicted = append(evicted, p.pod.Name)
			}
		}
		if got := strings.Join(evicted, " "); got != want {
			t.Fatalf("got the evicted pods %q, want %q", got, want)
		}
		if w.evictFirst(r.fullDisk(), usage, pods) && !w.reclaim(ctx, pods) {
			t.Errorf("after %q: the next eviction does not wait", want)
		}
		if r.clock.Step(freeTimeout); w.reclaim(ctx, pods) {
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
		r := newFixture(t)
		w := &diskWatch{Controller: r.Controller, client: "client"}
		var pods []*pass
		for _, name := range []string{"writer", "large"} {
			e := entry(api.AllocClientStatusRunning, tasks{"web": running(0, epoch)})
			e.Allocs[0].ID = name
			pods = append(pods, r.newPass(r.pod(func(p *corev1.Pod) { p.Name, p.UID = name, types.UID(name) }), e, true))
		}
		usage := map[string]agentapi.DiskUsage{agentapi.ContainerName("large", "web"): {Own: 100 * mi}}
		for round := range int64(2) {
			s, claim := r.fullDisk(), fleet.Claim{Name: "data", Size: mi}
			s.Bytes.Available -= round * c.loss
			claim.Bytes, claim.Unmeasured = 2*mi+round*c.growth, c.unmeasured
			w.measuredClaims = map[types.UID][]fleet.Claim{"writer": {claim}}
			w.evictFirst(s, usage, pods)
		}
		for _, p := range pods {
			if got := w.evicted(p.pod); got != (p.pod.Name == c.want) {
				t.Errorf("%s: %s is evicted: %v", name, p.pod.Name, got)
			}
		}
	}
}

// A job that was registered before the pressure began has no constraint against the client.
func TestPlacedDespiteDiskPressure(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*corev1.Pod)
		want   disruption
	}{
		"new":      {nil, because(reasonEvicted, messagePressure)},
		"running":  {withStatus, disruption{}},
		"critical": {func(p *corev1.Pod) { p.Spec.Priority = new(int32(fleet.CriticalPriority)) }, disruption{}},
	} {
		r := newFixture(t)
		p := r.newPass(r.pod(c.change), entry(api.AllocClientStatusPending, nil), true)
		r.registrations.swap(p.pod.UID, epoch)
		r.fullDisk()
		r.updateSeat(p)
		if got := r.disruptionOf(p); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
