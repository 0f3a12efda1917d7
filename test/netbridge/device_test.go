package netbridge

import (
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nodedevice"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

func defaultDevice(c map[string]any) { delete(c, "device") }

// restartAndClaim restarts the agent, which then reads the settings at once instead of within a minute.
func (h *host) restartAndClaim() agent.Status {
	h.bed.t.Helper()
	h.kill()
	h.start()
	h.waitFor("answer of the store", func(st agent.Status) bool { return st.Incomplete == "" })
	time.Sleep(harness.Patient(time.Second))
	return h.waitFor("status", func(agent.Status) bool { return true })
}

// The last release drops nodeDevice when it writes the settings. So does a restore of the store from before the rename.
//
//test:lane upgrade-from
func TestSettingsWithoutDeviceRenameNothing(t *testing.T) {
	old, current := os.Getenv("OLD_NETBRIDGE"), program
	need.That(t, old != "", "OLD_NETBRIDGE, as in make test-upgrade")
	b := newCalicoBed(t)
	b.install()
	func() {
		defer func() { program = current }()
		program = old
		b.set()
	}()
	n := b.nodes[0]
	n.restartAndClaim()
	if address, changes := n.chosen(); changes > 0 {
		t.Errorf("Calico has taken %s:\n%s", address, n.Run("ip -br address"))
	}
}

// The way out begins with the removal of podNetwork.agent.device.
func TestWayOutFromOwnDeviceName(t *testing.T) {
	b := newEmptyTestbed(t)
	node := b.host("k8s/k8s1", 1, 21, func(c map[string]any) { c["device"] = "overlay0" })
	node.restartAndClaim()
	config, err := os.ReadFile(node.config)
	harness.Must(t, err)
	harness.Must(t, os.WriteFile(node.config, []byte(strings.Replace(string(config), `"device":"overlay0",`, "", 1)), 0o600))
	st := node.restartAndClaim()
	if devices := node.Run("ip -br address"); len(st.Problems) > 0 || !strings.Contains(devices, nodedevice.Skipped) {
		t.Errorf("got the problems %q and the devices\n%s", st.Problems, devices)
	}
}

// netbridge wireguard runs with its default on a node of a new pod network.
func TestNewNetworkWithOwnWireGuard(t *testing.T) {
	b := newEmptyTestbed(t)
	need.File(t, "/dev/net/tun")
	b.settings.Backend = fabric.BackendWireGuard
	b.set()
	node := b.host("k8s/k8s1", 1, 21, defaultDevice)
	background(t, node.NS, program, "wireguard")
	eventually(t, "the device", 20*time.Second, func() bool { return strings.Contains(node.Run("ip link"), "nb0") })
	st := node.restartAndClaim()
	if found := (&calicoNode{host: node}).firstFound(); b.settings.HostCIDR.Contains(found) {
		t.Errorf("Calico would take %s, and the agent has the problems %q", found, st.Problems)
	}
}

// A client whose own network is in clusterCIDRs cannot join. Its other jobs must still reach the rest of that network.
//
//test:lane test-netbridge-short
func TestRefusedClientKeepsItsRoutes(t *testing.T) {
	b := newEmptyTestbed(t)
	b.settings.ClusterCIDRs = []netip.Prefix{netip.MustParsePrefix("192.168.0.0/16")} // the default of Calico
	b.set()
	client := b.host("nomad/nom2", 2, 12) // Consul is in another subnet
	client.start()
	client.waitFor("problem claim", func(st agent.Status) bool { return st.Problems["claim"] != "" })
	if _, err := sourceSeen(client.NS, b.underlay, "192.168.101.1", 10); err != nil {
		st, _ := client.status()
		t.Errorf("the client does not reach its servers: %v\nproblems: %q\n%s", err, st.Problems, client.Run("ip route"))
	}
}

// A firewall in iptables-legacy drops the queries of pods before our rule, or in another table.
func TestLegacyFirewallBeforeOurRule(t *testing.T) {
	b := newEmptyTestbed(t)
	client := b.host("nomad/nom1", 1, 11, func(c map[string]any) { c["dns"] = map[string]any{"address": dnsAddress} })
	client.as = withResolvConf(tempFile(t, "nameserver "+siteServer))
	client.Run("iptables-legacy -A INPUT -p tcp --dport 23 -j DROP")
	client.restartAndClaim()
	pod := client.pod()
	ask := func() error {
		c, err := pod.Dial(t.Context(), "udp", ourServer)
		harness.Must(t, err)
		defer c.Close()
		_, err = askOn(c, "example.org.")
		return err
	}
	harness.Must(t, ask())
	client.Run("iptables-legacy -N site")
	client.Run("iptables-legacy -A site -i nbr0 -j DROP")
	client.Run("iptables-legacy -I INPUT -j site")
	st := client.restartAndClaim()
	if err := ask(); err != nil && st.Problems["dns"] == "" {
		t.Errorf("the pod gets %v, and the agent has the problems %q and the drift %q", err, st.Problems, st.Drift)
	}
}

// The steps before a downgrade, on a node that runs netbridge wireguard.
func TestWayBackWithOwnWireGuard(t *testing.T) {
	b := newEmptyTestbed(t)
	need.File(t, "/dev/net/tun")
	b.settings.Backend = fabric.BackendWireGuard
	b.set()
	node := b.host("k8s/k8s1", 1, 21, defaultDevice)
	background(t, node.NS, program, "wireguard", "--device", nodedevice.Skipped)
	eventually(t, "the device", 20*time.Second, func() bool { return strings.Contains(node.Run("ip link"), "nb0") })
	node.restartAndClaim()
	b.settings.NodeDevice = nodedevice.Plain
	b.set()
	if problem := node.restartAndClaim().Problems["claim"]; problem != "" {
		t.Errorf("the agent takes its own device for another program: %s", problem)
	}
}
