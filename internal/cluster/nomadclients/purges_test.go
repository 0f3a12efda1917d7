package nomadclients

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

func TestPurgeOrGarbageCollection(t *testing.T) {
	for name, c := range map[string]struct {
		status                     string
		gap                        time.Duration
		downEvent, noEvents, purge bool
	}{
		"ready":             {status: api.NodeStatusReady, purge: true},
		"disconnected":      {status: api.NodeStatusDisconnected, purge: true},
		"down":              {status: api.NodeStatusDown},
		"down in between":   {status: api.NodeStatusDisconnected, downEvent: true},
		"without events":    {status: api.NodeStatusDisconnected, noEvents: true},
		"after a long time": {status: api.NodeStatusReady, gap: time.Minute},
	} {
		var p purges
		now, list := time.Now(), []*api.NodeListStub{{ID: "a", Status: c.status}}
		if p.observe(list, now, now, true); c.downEvent {
			p.sawDown("a")
		}
		now = now.Add(pingInterval + c.gap)
		if p.observe(nil, now, now, !c.noEvents); p.purged["a"] != c.purge {
			t.Errorf("%s: purged is %v", name, !c.purge)
		}
		if p.observe(list, now, now, true); p.purged["a"] {
			t.Errorf("%s: still purged after its return", name)
		}
	}
}
