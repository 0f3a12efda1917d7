package netbridge

import (
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// pretendReady answers in place of the client's netbridge until that starts again. So a test can place a pod while
// netbridge is down, as it happens in the seconds before Nomad knows.
func pretendReady(t *testing.T, c *devcluster.Cluster) {
	nomad, err := c.NomadClient()
	harness.Must(t, err)
	clients, _, err := nomad.Nodes().List(nil)
	harness.Must(t, err)
	path := readiness.Socket(clients[0].ID)
	harness.Must(t, os.Remove(path))
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	harness.Must(t, err)
	l.SetUnlinkOnClose(false)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_, _ = io.WriteString(conn, "{}")
			_ = conn.Close()
		}
	}()
}

// testUnreadyPool needs a cluster whose client's netbridge is down. It returns a test for the time after its start.
func testUnreadyPool(t *testing.T, c *devcluster.Cluster) (recovers func()) {
	await := func(want string, args ...string) {
		t.Helper()
		eventually(t, want, time.Minute, func() bool { return strings.Contains(tryKubectl(c, args...), want) })
	}
	await("True Nomad client dev-client gets no new pods: netbridge does not answer", "get", "node", devcluster.VirtualNode,
		`-o=jsonpath={.status.conditions[?(@.type=="Ready")].status} `+
			`{.status.conditions[?(@.reason=="ClientNotReady")].message}`)
	kubectl(t, c, "run", "held", "--image=busybox:1.36", "--restart=Never",
		`--overrides={"spec": {"nodeName": "`+devcluster.VirtualNode+`"}}`, "--", "true")
	await("not ready for new pods", "get", "pod", "held", "-o=jsonpath={..message}")
	return func() {
		await("Succeeded", "get", "pod", "held", "-o=jsonpath={.status.phase}")
		kubectl(t, c, "delete", "pod", "held")
	}
}

// TestProbeNeedsRules runs the probe of the DaemonSet for an agent that cannot reach its store, and so has no table.
func TestProbeNeedsRules(t *testing.T) {
	b := newEmptyTestbed(t)
	b.set()
	working := b.host("k8s/k8s1", 1, 21)
	cutOff := b.host("k8s/k8s2", 1, 22, func(c map[string]any) { c["consul"] = map[string]any{"address": "127.0.0.1:1"} })
	for h, ready := range map[*host]bool{working: true, cutOff: false} {
		h.start()
		eventually(t, "result of the probe on "+h.Name, 30*time.Second, func() bool {
			out, err := h.Try(program, "status", "--socket", h.dir+"/sock")
			return strings.Contains(out, "PEER") && (err == nil) == ready
		})
	}
}
