package install

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

func TestMemoryMustFitAClient(t *testing.T) {
	c := &Clusters{Nomad: nomadtest.Start(t, "client {\n memory_total_mb = 1100\n reserved { memory = 100 }\n}").Client}
	cfg := &config.Config{VirtualNodes: []config.VirtualNode{{Name: "nomad"}}}
	cfg.Complete()
	for mb, want := range map[int]string{1000: "<nil>", 1001: "only 1000 MB", 512 << 20: "only 1000 MB"} {
		n := &network{Clusters: c, values: config.PodNetwork{JobVariables: map[string]string{"memory": fmt.Sprint(mb)}}}
		for setting, err := range map[string]error{
			"--agent-memory":                 errorOf(c.planAgent(t.Context(), &Plan{}, &SetupOptions{AgentMemoryMB: mb}, lastSetup{})),
			"podNetwork.jobVariables.memory": n.planJobs(t.Context(), &Plan{}, cfg, SetupOptions{}),
		} {
			if got := fmt.Sprint(err); !strings.Contains(got, want) || err != nil && !strings.Contains(got, setting) {
				t.Errorf("%s of %d: got %v", setting, mb, err)
			}
		}
	}
}

func TestTightestClient(t *testing.T) {
	client := func(mb int64, hasRuntime bool) clientRoom {
		return clientRoom{total: size{memoryMB: mb}, hasRuntime: hasRuntime}
	}
	other := []clientRoom{client(100, false), client(900, false)}
	for want, clients := range map[int64][]clientRoom{
		0: nil, 900: other, 500: append(other, client(700, true), client(500, true)),
	} {
		if got := tightest(clients).total.memoryMB; got != want {
			t.Errorf("got %d MB, want %d", got, want)
		}
	}
}
