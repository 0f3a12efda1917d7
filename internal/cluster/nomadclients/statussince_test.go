package nomadclients

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
)

// The provisioner concludes from this time that a drained client has no data of a later claim.
func TestDrainChangesStatusSince(t *testing.T) {
	nodes := nomadtest.Start(t, "").Client.Nodes()
	list, _, err := nodes.List(nil)
	if err != nil {
		t.Fatal(err)
	}
	statusSince := func() int64 {
		node, _, err := nodes.Info(list[0].ID, nil)
		if err != nil {
			t.Fatal(err)
		}
		return clientInfo(node).StatusSince.Unix()
	}
	before := statusSince()
	nomadtest.Eventually(t, time.Minute, "the next second", func() bool { return time.Now().Unix() > before })
	if _, err := nodes.UpdateDrain(list[0].ID, &api.DrainSpec{}, false, nil); err != nil {
		t.Fatal(err)
	}
	if after := statusSince(); after <= before {
		t.Errorf("the time was %d, and is %d after a drain", before, after)
	}
}
