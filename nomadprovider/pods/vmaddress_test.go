package pods

import (
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestVMWithoutAddressSaysWhy(t *testing.T) {
	for agent, want := range map[int]string{
		agentversion.KeptAddress - 1: "an agent of Node n is of an earlier release",
		agentversion.KeptAddress:     "controller has not answered yet",
	} {
		r := newClaimFixture(t)
		pod := r.createWithClaim("p", true, false)
		pod.Annotations = map[string]string{vmaddress.Key: vmaddress.Keep, translate.AnnotationVMRootVolume: "data"}
		r.waitForObjects(pod)
		p := r.unregistered(pod)
		p.Driver, p.Profile.Agent = translate.DriverQemu, agent
		if ready, err := r.starter.admitAddress(ctx, p, &api.Job{}); ready || err != nil {
			t.Fatalf("agent %d: got %t and error %v", agent, ready, err)
		}
		if got := r.read(pod).Status.ContainerStatuses[0].State.Waiting.Message; !strings.Contains(got, want) {
			t.Errorf("agent %d: got %q, want %q", agent, got, want)
		}
	}
}
