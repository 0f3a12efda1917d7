package e2e

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// TestDefaultCluster has the tests that stop components, and need no options. The cluster has the policy and the roles
// of deploy/. Each step leaves all components running.
//
//test:lane e2e-clusters test-docker
func TestDefaultCluster(t *testing.T) {
	t.Parallel()
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker, o.Configure = false, func(c *config.Config) { c.HealthAddress = healthAddress(*o) }
	})
	t.Run("ephemeral containers and kill", h.testEphemeralContainersAndKill)
	t.Run("access control", h.testAccessControl)
	t.Run("agent connections", h.testAgentConnections) // it changes the configuration
}
