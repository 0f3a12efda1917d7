package netbridge

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// testDockerRestart checks the pods of the earlier steps after a restart of Docker: their addresses, policies and Services.
func testDockerRestart(t *testing.T, c *devcluster.Cluster) {
	s := policyScene{t, c, map[string]string{}}
	for _, name := range []string{"boxed", "home", "friend", "paused", "shared", "users"} {
		s.ip[name] = tryKubectl(c, "get", "pod", name, "-o=jsonpath={.status.podIP}")
	}
	// As after a reboot, the pods are back before netbridge's agent.
	if err := errors.Join(c.Stop(t.Context(), devcluster.Netbridge), c.Stop(t.Context(), devcluster.Docker),
		c.Start(t.Context(), devcluster.Docker)); err != nil {
		t.Fatal(err)
	}
	restarted := func(names ...string) {
		for _, name := range names {
			eventually(t, "restart of "+name, 90*time.Second, func() bool {
				return s.get(name, "{.status.podIP} {.status.containerStatuses[0]['restartCount','ready']}") == s.ip[name]+" 1 true"
			})
		}
	}
	// The namespaces of these pods have stayed, with their policies and their memory.
	restarted("friend", "shared", "users")
	s.wantOutput("shared", "cat /memory/init", "once")
	s.wantOutput("users", "cat /proc/self/uid_map", s.logLine("users", "--previous"))
	s.awaitEvent("paused", "SandboxChanged")
	time.Sleep(3 * time.Second)
	if n := tryKubectl(c, "get", "pod", "paused", "-o=jsonpath={.status.containerStatuses[0].restartCount}"); n != "0" {
		t.Errorf("the pod has restarted %s times before its policies are known", n)
	}
	if err := c.Start(t.Context(), devcluster.Netbridge); err != nil {
		t.Fatal(err)
	}
	restarted("boxed", "paused")
	s.expect("boxed home 80 yes", "friend boxed 8080 yes", "boxed friend 80 no", "home boxed 8080 no", "home friend 80 yes",
		"home paused 80 yes")
	eventually(t, "connection to the Service on-nomad", 30*time.Second, func() bool {
		out := tryKubectl(c, "exec", "deploy/in-cluster", "--", "sh", "/scripts/call", "on-nomad")
		return strings.HasPrefix(out, "this is")
	})
}
