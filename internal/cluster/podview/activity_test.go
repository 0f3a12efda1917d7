package podview

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// The three questions differ in what a sleeper, a silent agent and a missing record mean.
func TestActivity(t *testing.T) {
	var running agentapi.Run
	running.Start("1", 0, time.Unix(1, 0))
	sleeping, ended := running, running
	sleeping.Sleeper = "backoff"
	ended.End("", time.Unix(2, 0))
	one := func(run agentapi.Run) map[string]agentapi.Run { return map[string]agentapi.Run{"c": run} }
	stopped := &api.Allocation{DesiredStatus: api.AllocDesiredStatusStop, ClientStatus: api.AllocClientStatusRunning}
	for name, c := range map[string]struct {
		Activity
		working, mayRun, ended bool
	}{
		"running":               {Activity{one(running), true}, true, true, false},
		"running, silent agent": {Activity{one(running), false}, true, true, false},
		"sleeper":               {Activity{one(sleeping), true}, false, true, false},
		"ended":                 {Activity{one(ended), true}, false, false, true},
		"ended, silent agent":   {Activity{one(ended), false}, false, true, false},
		"no record":             {Activity{nil, true}, false, false, false},
	} {
		if c.Working() != c.working || c.MayRun() != c.mayRun || c.Ended(stopped) != c.ended {
			t.Errorf("%s: got working %v, may run %v, ended %v", name, c.Working(), c.MayRun(), c.Ended(stopped))
		}
		if c.Ended(&api.Allocation{DesiredStatus: api.AllocDesiredStatusRun}) {
			t.Errorf("%s: an allocation has ended that Nomad can restart", name)
		}
	}
}
