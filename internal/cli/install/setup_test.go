package install

import (
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

func TestAgentMemory(t *testing.T) {
	nomad := nomadtest.Start(t, "").Client
	c := &Clusters{Nomad: nomad, jobs: systemJobs{nomad: nomad}}
	var last lastSetup
	if _, err := c.Nomad.Namespaces().Register(&api.Namespace{Name: agentapi.Namespace}, nil); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		version           string
		flag, steps, want int
	}{{"1", 0, 1, 256}, {"1", 0, 0, 256}, {"1", 512, 1, 512}, {"1", 0, 0, 512}, {"2", 0, 1, 512}, {"2", 256, 1, 256}} {
		var p Plan
		_, err := c.planAgent(t.Context(), &p, &SetupOptions{Version: step.version, AgentMemoryMB: step.flag}, last)
		if err == nil && len(p) > 0 {
			err = p[0].apply()
		}
		if err != nil {
			t.Fatal(err)
		}
		job, _, err := c.Nomad.Jobs().Info(agentapi.Job, query(t.Context(), agentapi.Namespace))
		if err != nil {
			t.Fatal(err)
		}
		if last.job = job; len(p) != step.steps || agentMemory(job) != step.want {
			t.Errorf("%+v: got %d steps and %d MB", step, len(p), agentMemory(job))
		}
	}
	_, err := c.planAgent(t.Context(), &Plan{}, &SetupOptions{AgentMemoryMB: 2}, last)
	if err == nil || !strings.Contains(err.Error(), "--agent-memory") {
		t.Errorf("2 MB: got %v", err)
	}
}
