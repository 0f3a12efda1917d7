package pass

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A running pod gets its address from the agent if its allocation has none.
func TestAddressFromRecord(t *testing.T) {
	for fromNomad, want := range map[string]string{"": "10.0.0.7", "10.0.0.8": "10.0.0.8"} {
		a := &api.Allocation{
			ClientStatus: api.AllocClientStatusRunning, NetworkStatus: &api.AllocNetworkStatus{Address: fromNomad},
			TaskStates: map[string]*api.TaskState{"c": {State: "running"}},
		}
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}}}
		p := New(pod, allocs.Entry{Allocs: []*api.Allocation{a}}, true, admission.Record{Driver: translate.DriverDocker},
			translate.NodeProfile{})
		run := agentapi.Run{Run: podruns.Run{Started: time.Unix(1, 0), Address: "10.0.0.7"}}
		p.SetRecords(map[string]agentapi.Run{p.RecordNames()[0]: run}, true)
		if got := p.Alloc.NetworkStatus.Address; got != want {
			t.Errorf("with %q from Nomad: got %q, want %q", fromNomad, got, want)
		}
	}
}
