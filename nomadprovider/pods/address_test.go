package pods

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// runningAt is an agent whose only container runs at an address.
type runningAt struct {
	Agents
	address string
}

func (r runningAt) Runs(_ string, names []string) (map[string]agentapi.Run, bool) {
	return map[string]agentapi.Run{names[0]: {Run: podruns.Run{Started: time.Now(), Address: r.address}}}, true
}

// A running pod gets its address from the agent if its allocation has none.
func TestAddressFromRecord(t *testing.T) {
	c := &Controller{agents: podagents.Complete(runningAt{address: "10.0.0.7"})}
	for fromNomad, want := range map[string]string{"": "10.0.0.7", "10.0.0.8": "10.0.0.8"} {
		a := &api.Allocation{
			ClientStatus: api.AllocClientStatusRunning, NetworkStatus: &api.AllocNetworkStatus{Address: fromNomad},
			TaskStates: map[string]*api.TaskState{"c": {State: "running"}},
		}
		p := &pass.Pass{
			Pod:   &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}}},
			Alloc: a, Entry: allocs.Entry{Allocs: []*api.Allocation{a}}, Driver: translate.DriverDocker,
		}
		c.observe(p)
		if got := p.Alloc.NetworkStatus.Address; got != want {
			t.Errorf("with %q from Nomad: got %q, want %q", fromNomad, got, want)
		}
	}
}
