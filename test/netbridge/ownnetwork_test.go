package netbridge

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/peers"
)

// Pods get the addresses of a client's Consul, gateway, neighbour, name server and Nomad server.
//
//test:lane test-netbridge-short
func TestNetbridgeKeepsOwnNetwork(t *testing.T) {
	const consul, nameServer, nomadServer, harmless = "192.168.101.1", "192.168.7.53", "192.168.7.46", "192.168.9.9"
	needed := []string{consul, "192.168.102.1", "192.168.102.99", nameServer, nomadServer}
	b := newEmptyTestbed(t)
	b.settings.PodSubnets = []netip.Prefix{netip.MustParsePrefix("192.168.0.0/16")}
	b.set()
	node := b.host("k8s/node", 1, 21)
	client := b.host("nomad/client", 2, 12, func(c map[string]any) {
		c["dns"] = map[string]any{"upstream": []string{nameServer + ":53"}}
		c["nomad"] = map[string]any{"address": "http://127.0.0.1:4646"}
	})
	// TestFindsTheServersOfNomad in test/e2e checks this answer with a real client.
	nomad := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"stats": {"client": {"node_id": "client", "known_servers": "%s:4647"}}}`, nomadServer)
	})}
	defer nomad.Close()
	client.Must(func() error {
		l, err := net.Listen("tcp4", "127.0.0.1:4646")
		if err == nil {
			go func() { _ = nomad.Serve(l) }()
		}
		return err
	})
	node.start()
	client.start()
	st := client.waitFor("peer", func(st agent.Status) bool { return len(st.Peers) == 1 })
	publish := func(addresses ...string) {
		pods := fabric.Pods{}
		for _, a := range addresses {
			pods[node.id] = append(pods[node.id], netip.MustParseAddr(a))
		}
		if err := b.registry.UpdatePods(t.Context(), func(fabric.Pods) fabric.Pods { return pods }); err != nil {
			t.Fatal(err)
		}
	}
	tunneled := func(a string) bool { return strings.Contains(client.Run("ip route get "+a), "dev nb0") }
	expectRoutes := func(when string) {
		t.Helper()
		eventually(t, "route for only the harmless pod "+when, 30*time.Second, func() bool {
			return tunneled(harmless) && !slices.ContainsFunc(needed, tunneled)
		})
	}
	publish(append(needed, harmless)...)
	expectRoutes("at first")
	client.waitFor("refused pods", func(st agent.Status) bool { return len(st.RefusedPods) == len(needed) })
	if r := client.doctor(t); !slices.ContainsFunc(r.Checks, func(c report.Check) bool {
		return c.Result == report.Fail && strings.Contains(c.Found, consul+" (it is the address of Consul)")
	}) {
		t.Errorf("the doctor does not report the conflict: %+v", r.Checks)
	}

	// An earlier release has left the routes in the kernel, and a file without the servers.
	client.kill()
	b.consul.Stop()
	file := filepath.Join(client.dir, "state", "peers.json")
	state, err := peers.Load(file, fabricName, client.id)
	if err == nil {
		state.Servers = nil
		err = state.Save(file)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range needed {
		client.Run(fmt.Sprintf("ip route add %s via %s dev nb0 onlink table %d proto %d", a, st.Peers[node.id].Host,
			overlay.PodTable, int(overlay.Protocol)))
	}
	client.start()
	expectRoutes("after an upgrade")
	client.waitFor("saved state", func(st agent.Status) bool { return st.PodRoutes == 1 })

	client.kill()
	_ = nomad.Close()
	client.Run("ip link delete nb0")
	client.start()
	expectRoutes("after a reboot without Nomad and Consul")

	b.consul.Up()
	publish()
	client.waitFor("news from Consul", func(st agent.Status) bool { return st.PodRoutes+len(st.RefusedPods) == 0 })
}
