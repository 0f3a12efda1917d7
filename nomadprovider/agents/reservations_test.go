package agents

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// A pod that crashes keeps its volumes between two runs, and during its back-off.
func TestReservationOutlastsRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(nil, config.Nomad{}, nil, hclog.NewNullLogger())
		a.Changed, a.reservations["x"] = func(types.UID) {}, reservations{}
		name := agentapi.ContainerName("00000000-0000-0000-0000-000000000000", "web")
		check := func(when string, after time.Duration, c agentapi.Change, reported, active bool) {
			c.Container = name
			a.handle("x", c)
			time.Sleep(after)
			got := a.Reservations(func(string, *heldclaims.Record) bool { return true })
			if (len(got) == 1) != reported || reported && got[0].Active != active {
				t.Errorf("%s: got %+v", when, got)
			}
		}
		run := func(r podruns.Run) agentapi.Change { return agentapi.Change{Run: &agentapi.Run{Run: r}} }
		running, ended := run(podruns.Run{Started: time.Now()}), run(podruns.Run{Started: time.Now(), Ended: time.Now()})
		check("of an older agent", 0, running, false, false)
		running.Reservation = &heldclaims.Record{Cluster: "c"}
		check("while it runs", time.Hour, running, true, true)
		check("just after its end", time.Second, ended, true, true)
		check("during its back-off", time.Hour, run(podruns.Run{Sleeper: "id"}), true, true)
		check("long after its end", restartGap, ended, true, false)
		check("after its removal", 0, agentapi.Change{}, false, false)
	})
}
