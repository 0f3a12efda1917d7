package burst

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// With a Node for each client, pods burst up to the limits, are reachable through the pod network as far as their
// policies allow, and move back.
//
//test:lane test-burst-short
func TestLimitsWithNodePerClient(t *testing.T) {
	const node = virtual + "-vnode-1"
	s := fullScene(t)
	s.must(cluster.AllowNodes(t.Context(), laterNode, node))
	t.Cleanup(func() { s.kubectl("delete", "node", node, "--ignore-not-found") }) // after the setting is off again
	s.configure(func(n *config.VirtualNode) { n.NodePerClient, n.MaxClients, n.Limits["cpu"] = true, 1, "200m" })
	s.deploy("app", 3, 100, webServer)
	s.kubectl("expose", "deployment/app", "--port=8080")
	s.await("two pods are on the client's Node", func() bool { return s.ready("app", node) == 2 })
	s.awaitEvent("app", "BurstRefused", "limits.cpu (200m)")
	if n := s.events("app", "BurstAllowed", ""); n != 2 {
		t.Errorf("%d pods may burst, want 2", n)
	}

	url := "http://" + s.kubectl("get", "service/app", "-o=jsonpath={.spec.clusterIP}") + ":8080/passwd"
	s.pod("caller", 0, "spec: {nodeName: "+home+`, runtimeClassName: null,
  containers: [{name: c, image: "busybox:1.36", command: [sleep, "3600"]}]}`)
	s.awaitReady("caller", 1, 0)
	s.await("kube-proxy has the Service", func() bool { return proxied(s.ns + "/app") })
	answers := func() bool {
		_, err := kubectl("", "-n", s.ns, "exec", "caller", "--", "timeout", "2", "wget", "-qO-", url)
		return err == nil
	}
	s.await("a regular pod reaches the Service", answers)
	s.apply("networking.k8s.io/v1", "NetworkPolicy", "deny", "spec: {podSelector: {matchLabels: {app: app}}}")
	failures := 0
	s.await("the policy stops two calls in a row", func() bool {
		if failures++; answers() {
			failures = 0
		}
		return failures == 2
	})
	s.kubectl("delete", "networkpolicy", "deny")
	s.await("the calls work again", answers)

	s.free("filler")
	s.await("all pods are at home", func() bool { return s.ready("app", home) == 3 && len(s.pods("app")) == 3 })
}
