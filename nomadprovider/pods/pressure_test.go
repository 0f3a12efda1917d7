package pods

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// fullDisk gives the client of the fixture disk pressure.
func (r *fixture) fullDisk() *fleet.Shortage {
	return r.Fleet.ObserveDisks("client", []agentapi.FileSystem{{Layers: true, Bytes: agentapi.Space{Total: 1000}}})
}

// A pod that the watch has chosen is not at fault, also if it is Terminating or a VM.
func TestShortageIsADisruption(t *testing.T) {
	for name, change := range map[string]func(*corev1.Pod){
		"container":   nil,
		"vm":          func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("nomad-vm") },
		"terminating": func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: epoch.Add(time.Hour)} },
	} {
		r := newFixture(t)
		pod, e := r.pod(change), entry(api.AllocClientStatusRunning, tasks{"web": running(0, epoch)})
		w := r.newDiskWatch("client")
		if w.Evicted(pod) {
			t.Errorf("%s: evicted at the start", name)
		}
		w.Evict(pod.UID, "any words")
		if d := r.newPass(pod, e, true).Disruption(); !w.Evicted(pod) || d != pass.Because(pass.ReasonEvicted, "any words") {
			t.Errorf("%s: got %+v", name, d)
		}
	}
}

// A job that was registered before the pressure began has no constraint against the client.
func TestPlacedDespiteDiskPressure(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*corev1.Pod)
		want   pass.Cause
	}{
		"new":      {nil, pass.Because(pass.ReasonEvicted, pass.MessagePressure)},
		"running":  {withStatus, pass.Cause{}},
		"critical": {func(p *corev1.Pod) { p.Spec.Priority = new(int32(fleet.CriticalPriority)) }, pass.Cause{}},
	} {
		r := newFixture(t)
		p := r.newPass(r.pod(c.change), entry(api.AllocClientStatusPending, nil), true)
		p.Marks.Registered = epoch
		r.fullDisk()
		r.placer.updateSeat(p)
		if got := p.Disruption(); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
