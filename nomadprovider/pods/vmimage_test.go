package pods

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
)

// The agent downloads the disk image of a VM in the background. A failure is reported as a failed pull, and retried
// after the kubelet's back-off. The VM starts when its disks exist.
func TestVMWaitsForItsDisks(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) {
		p.Spec.RuntimeClassName = new("nomad-vm")
		p.Spec.Containers[0].Image = "disks/debian:12"
	})
	e := entry("pending", tasks{"web": {State: "pending"}})
	waits := func(reason, message string) {
		t.Helper()
		got := r.read(pod)
		w := got.Status.ContainerStatuses[0].State.Waiting
		if got.Status.Phase != corev1.PodPending || w == nil || w.Reason != reason || w.Message != message {
			t.Errorf("phase %s, %+v; want %s: %s", got.Status.Phase, w, reason, message)
		}
	}
	r.mustSync(pod, e)
	if len(r.sent) > 0 {
		t.Errorf("sent before the network exists: %q", r.sent)
	}
	e.Allocs[0].NetworkStatus = &api.AllocNetworkStatus{Address: "10.0.0.1"}
	r.agentError = &agents.Error{Status: agentapi.StatusNoImage, Message: "the server answers 404"}
	r.answerFiles = make(chan struct{})
	r.mustSync(pod, e)
	waits("ContainerCreating", "the disk image is being fetched")
	close(r.answerFiles)
	r.wantQueued()
	if delay := r.mustSync(pod, e); delay != 10*second {
		t.Errorf("requeue after %s", delay)
	}
	waits("ErrImagePull", "the server answers 404")
	r.clock.Step(10 * second)
	r.mustSync(pod, e)
	r.wantQueued()
	r.mustSync(pod, e)
	waits("ImagePullBackOff", `Back-off pulling image "disks/debian:12": the server answers 404`)
	r.wantRequests()

	r.agentError = errors.New("no space left")
	r.clock.Step(20 * second)
	r.mustSync(pod, e)
	r.wantQueued()
	r.agentError = nil
	r.clock.Step(filesRetry)
	r.mustSync(pod, e)
	r.wantQueued()
	r.mustSync(pod, e)
	waits("ContainerCreating", "")
	if n := len(r.sent); n != 4 || !strings.Contains(r.sent[3], `"source":"disks/debian:12"`) {
		t.Errorf("sent %d times: %q", n, r.sent)
	}
	r.sent = nil
	r.mustSync(pod, e)
	if len(r.sent) > 0 {
		t.Errorf("sent again: %q", r.sent)
	}
}
