package stats

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

func TestAvailableBytesOfClaim(t *testing.T) {
	for _, c := range []struct{ used, disk, want int64 }{{30, 500, 70}, {30, 5, 5}, {130, 500, 0}} {
		s := claimStats(100, agentapi.ClaimStats{
			Used: agentapi.Amount{Bytes: c.used}, On: agentapi.FileSystem{Bytes: agentapi.Space{Available: c.disk}},
		})
		if got := int64(*s.AvailableBytes); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
