package agent

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	nomadapi "github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kubemirror"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/clientegress"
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

// Without the API server, a client gets no new pods, but keeps the marks that its running jobs require.
func TestLostAPIServerLeavesTheMarks(t *testing.T) {
	a := &Agent{Config: &Config{NetworkPolicies: true}}
	for _, c := range []struct {
		err  error
		mark string
	}{
		{nil, MetaReady},
		{fmt.Errorf("%w: Unauthorized", kubemirror.ErrStale), MetaReady},
		{errors.New("the kernel refuses the rules"), ""},
	} {
		a.reportPolicies(c.err)
		problems := map[string]string{}
		if err := a.reconcilePolicies(); err != nil {
			problems["policies"] = err.Error()
		}
		a.snapshot.Store(&snapshot{backend: struct{ overlay.Backend }{}, problems: problems})
		r := a.newReport(t.Context())
		if r.Meta[MetaPolicies] != c.mark || r.Meta[clientegress.Meta] != c.mark ||
			c.err != nil && !strings.Contains(r.Cause, c.err.Error()) {
			t.Errorf("after the result %v: got %+v", c.err, r)
		}
	}
}
