package apps

import (
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/debianimage"
)

// An init container redirects the traffic of nginx and Redis through a sidecar. Both listen only on loopback, so no
// call reaches them in another way.
func TestMesh(t *testing.T) {
	const node = "nomad-mesh"
	image := debianimage.Image{
		Name: "dev.local/mesh:1", Packages: []string{"nginx", "libnginx-mod-stream", "redis-server", "iptables", "busybox"},
	}
	s := newSite(t, "mesh", image, devcluster.Options{Clients: 2, Configure: func(c *config.Config) {
		mesh := c.VirtualNodes[0]
		mesh.Name, mesh.HostAccess.Capabilities = node, []string{"NET_ADMIN"}
		c.VirtualNodes = append(c.VirtualNodes, mesh)
	}})
	label := func(s site, node string) {
		s.run("kubectl", "create", "namespace", s.namespace)
		s.run("kubectl", "label", "namespace", s.namespace, "nomad-kubelet.io/run=always", "nomad-kubelet.io/node="+node)
	}

	plain := site{t, s.cluster, "plain"}
	label(plain, devcluster.VirtualNode)
	plain.run("helm", "install", "mesh", "testdata/mesh", "--no-hooks")
	plain.awaitOutput("NET_ADMIN", "get", "events", "--field-selector=reason=FailedCreate")
	if pods := plain.run("kubectl", "get", "pods", "-o=name"); pods != "" {
		t.Errorf("the virtual node without NET_ADMIN has got pods:\n%s", pods)
	}

	label(s, node)
	s.run("helm", "install", "mesh", "testdata/mesh", "--wait")
	for _, pod := range s.readyPods("app", 3) {
		if pod.Spec.NodeName != node {
			t.Errorf("%s is on %s, want %s", pod.Name, pod.Spec.NodeName, node)
		}
	}
	// The two replicas are on different clients, so one call crosses the network.
	for _, web := range s.readyPods("app=web", 2) {
		s.awaitOutput("hello from web-", "exec", web.Name, "-c=app", "--", "redis-cli", "-h", "cache", "get", "page")
		s.awaitOutput("port 15001 from "+web.Status.PodIP+": 200", "logs", web.Name, "-c=proxy")
		s.awaitOutput("port 15006 from "+web.Status.PodIP+": 200", "logs", "deployment/cache", "-c=proxy")
	}

	// The rules belong to the pod, and outlast its containers.
	cache := s.readyPods("app=cache", 1)[0].Name
	_, _ = s.try("kubectl", "exec", cache, "-c=proxy", "--", "sh", "-c", "kill 1") // may end with its container
	s.awaitOutput("0 1", "get", "pod", cache, "-o=jsonpath={.status.initContainerStatuses[*].restartCount}")
	s.awaitOutput("hello from web-", "exec", "deployment/web", "-c=app", "--", "redis-cli", "-h", "cache", "get", "page")
	s.run("helm", "uninstall", "mesh", "--wait", "--cascade=foreground")
}
