package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ownnetwork"
)

// The pod network keeps the routes to the servers that it finds.
func TestFindsTheServersOfNomad(t *testing.T) {
	t.Parallel()
	finder := ownnetwork.Finder{ConsulAddress: "192.0.2.1:8500", Nomad: nomad, Kube: kube} // a remote Consul is not asked
	found := finder.Find(t.Context(), nil)
	eventually(t, time.Minute, "all servers are found", func() error {
		for _, role := range []string{"Consul", "Nomad", "a Nomad server", "the API server"} {
			if len(found[role]) == 0 {
				found = finder.Find(t.Context(), found)
				return fmt.Errorf("%s is missing in %v", role, found)
			}
		}
		return nil
	})
}
