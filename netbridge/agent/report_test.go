package agent

import (
	"strings"
	"testing"

	nomadapi "github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
)

// A fault neither gives a new client the mark, nor takes it from the jobs that require it.
func TestFaultHasACauseAndLeavesTheMark(t *testing.T) {
	a := &Agent{Config: &Config{}}
	a.readiness.set(true)
	a.readiness.node.Store(&nomadapi.Node{NodeResources: &nomadapi.NodeResources{
		Networks: []*nomadapi.NetworkResource{{Mode: "cni/netbridge"}},
	}})
	for step, vital := range map[string]bool{"rules": true, "dns": true, "claim": false, "overlay": false} {
		a.snapshot.Store(&snapshot{backend: struct{ overlay.Backend }{}, problems: map[string]string{step: "broken"}})
		r := a.newReport(t.Context())
		if _, touched := r.Meta[MetaKey]; strings.Contains(r.Cause, "broken") != vital || vital && touched {
			t.Errorf("%s: got %+v", step, r)
		}
	}
}
