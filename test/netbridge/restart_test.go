package netbridge

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// testDockerRestart checks the pods of [testSandbox] after a restart of Docker: their addresses, policies and Services.
func testDockerRestart(t *testing.T, c *devcluster.Cluster) {
	s := policyScene{t, c, map[string]string{}}
	for _, name := range []string{"boxed", "home", "friend"} {
		s.ip[name] = tryKubectl(c, "get", "pod", name, "-o=jsonpath={.status.podIP}")
	}
	// As after a reboot, the pods are back before netbridge's agent.
	if err := errors.Join(c.Stop(t.Context(), devcluster.Netbridge), c.Stop(t.Context(), devcluster.Docker),
		c.Start(t.Context(), devcluster.Docker)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "new sandbox of friend", 90*time.Second, func() bool {
		return strings.Contains(tryKubectl(c, "events", "--for=pod/friend"), "SandboxChanged")
	})
	time.Sleep(3 * time.Second)
	if n := tryKubectl(c, "get", "pod", "friend", "-o=jsonpath={.status.containerStatuses[0].restartCount}"); n != "0" {
		t.Errorf("the pod has restarted %s times before its policies are known", n)
	}
	if err := c.Start(t.Context(), devcluster.Netbridge); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"boxed", "friend"} {
		eventually(t, "restart of "+name, 90*time.Second, func() bool {
			const state = "-o=jsonpath={.status.podIP} {.status.containerStatuses[0]['restartCount','ready']}"
			return tryKubectl(c, "get", "pod", name, state) == s.ip[name]+" 1 true"
		})
	}
	s.expect("boxed home 80 yes", "friend boxed 8080 yes", "boxed friend 80 no", "home boxed 8080 no", "home friend 80 yes")
	eventually(t, "connection to the Service on-nomad", 30*time.Second, func() bool {
		out := tryKubectl(c, "exec", "deploy/in-cluster", "--", "sh", "/scripts/call", "on-nomad")
		return strings.HasPrefix(out, "this is")
	})
}
