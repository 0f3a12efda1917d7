package netbridge

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

func macOf(ns *netlab.NS) (mac net.HardwareAddr) {
	ns.Must(func() error {
		link, err := net.InterfaceByName("eth0")
		if err == nil {
			mac = link.HardwareAddr
		}
		return err
	})
	return mac
}

// packetSocket opens a raw socket on eth0, as a container with the default capability NET_RAW can.
func packetSocket(t *testing.T, ns *netlab.NS) *os.File {
	var fd int
	ns.Must(func() error {
		link, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0); err != nil {
			return err
		}
		return unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: link.Index, Protocol: nl.Swap16(unix.ETH_P_ALL)})
	})
	f := os.NewFile(uintptr(fd), "eth0")
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// arrives reports whether a frame with this text arrives within half a second.
func arrives(socket *os.File, text string) bool {
	_ = socket.SetReadDeadline(time.Now().Add(500 * time.Millisecond))
	for buf := make([]byte, 2048); ; {
		n, err := socket.Read(buf)
		// Ignore ICMP, because the errors that the pod sends quote earlier packets.
		icmp := buf[12] == 0x08 && buf[13] == 0 && buf[23] == unix.IPPROTO_ICMP
		if err != nil || !icmp && bytes.Contains(buf[:n], []byte(text)) {
			return err == nil
		}
	}
}

// ipv4 returns an EtherType and an IPv4 packet of an experimental protocol (RFC 3692).
func ipv4(from, to, text string) []byte {
	header := slices.Concat([]byte{0x45, 0, 0, byte(20 + len(text)), 0, 0, 0, 0, 64, 253, 0, 0},
		net.ParseIP(from).To4(), net.ParseIP(to).To4())
	sum := 0
	for word := range slices.Chunk(header, 2) {
		sum += int(binary.BigEndian.Uint16(word))
	}
	binary.BigEndian.PutUint16(header[10:], ^uint16(sum%0xffff))
	return slices.Concat([]byte{0x08, 0}, header, []byte(text))
}

// TestSpoofing tries to send as somebody else.
//
//test:lane test-netbridge-short
func TestSpoofing(t *testing.T) {
	b := newTestbed(t)
	runSteps(t, b, b, []step[*testbed]{
		{"forged frames", forgedFrames}, {"forged overlay packets", forgedOverlay}, {"other networks", otherNetwork},
	})
}

func forgedFrames(t *testing.T, _ *testbed, pods []*pod) {
	attacker, victim, other := pods[0], pods[0].host.pod(), pods[0].host.pod()
	out, in := packetSocket(t, attacker.NS), packetSocket(t, victim.NS)
	own, stolen := macOf(attacker.NS), macOf(other.NS)
	const text = "forged?"
	arp := func(mac []byte, ip string) []byte {
		return slices.Concat([]byte{8, 6, 0, 1, 8, 0, 6, 4, 0, 2}, mac, net.ParseIP(ip).To4(), make([]byte, 10), []byte(text))
	}
	honest := ipv4(attacker.ip, victim.ip, text)
	frames := map[string][2][]byte{
		"honest IP":               {own, honest},
		"honest ARP":              {own, arp(own, attacker.ip)},
		"neighbour's MAC":         {stolen, honest},
		"neighbour's address":     {own, ipv4(other.ip, victim.ip, text)},
		"remote pod's address":    {own, ipv4(pods[2].ip, victim.ip, text)},
		"peer's address":          {own, ipv4(pods[1].host.ep.String(), victim.ip, text)},
		"ARP for another address": {own, arp(own, other.ip)},
		"ARP with another MAC":    {own, arp(stolen, attacker.ip)},
		"VLAN tag":                {own, append([]byte{0x81, 0, 0, 0}, honest...)},
		"other protocol":          {own, append([]byte{0x88, 0xb5}, honest[2:]...)},
	}
	// The control without the filter shows that each attack would work.
	for _, filtered := range []bool{true, false} {
		for name, f := range frames {
			_, _ = out.Write(slices.Concat(macOf(victim.NS), f[0], f[1])) // may report the drop
			if got := arrives(in, text); got != (!filtered || strings.HasPrefix(name, "honest")) {
				t.Errorf("%s, with filter %t: arrived is %t", name, filtered, got)
			}
		}
		for _, port := range regexp.MustCompile(`veth\w+`).FindAllString(attacker.host.Run("ip -br link"), -1) {
			_, _ = attacker.host.Try("tc", "qdisc", "del", "dev", port, "ingress")
		}
	}
}

// forgedOverlay sends VXLAN packets whose inner packet has the address of another pod.
func forgedOverlay(t *testing.T, b *testbed, pods []*pod) {
	victim, neighbour := pods[1], pods[1].host.pod()
	in, target := packetSocket(t, victim.NS), netip.AddrPortFrom(victim.host.ep, uint16(b.settings.Port)).String()
	// As kube-proxy does for a Service or a NodePort whose endpoint is the overlay's port.
	for _, h := range b.hosts {
		h.Run("iptables -t nat -A PREROUTING -p udp --dport 30000 -j DNAT --to " + target)
	}
	for name, c := range map[string]struct {
		from *netlab.NS
		to   string
	}{
		"control: peer":          {pods[0].host.NS, target},
		"stranger":               {b.underlay, target},
		"pod on the same client": {neighbour.NS, target},
		"pod on another client":  {pods[0].NS, target},
		"pod on Kubernetes":      {pods[2].NS, target},
		"broadcast":              {neighbour.NS, fmt.Sprint("255.255.255.255:", b.settings.Port)},
		"Service":                {neighbour.NS, "10.96.0.9:30000"},
		"NodePort":               {pods[0].NS, victim.host.ep.String() + ":30000"},
		"third machine":          {pods[0].NS, pods[2].host.ep.String() + ":30000"},
	} {
		conn, err := c.from.Dial(t.Context(), "udp4", c.to)
		if err != nil {
			t.Fatal(err)
		}
		header := binary.BigEndian.AppendUint32([]byte{0x08, 0, 0, 0}, uint32(b.settings.VNI)<<8)
		inner := ipv4(pods[2].ip, victim.ip, name)
		_, err = conn.Write(slices.Concat(header, victim.host.id.MAC(), pods[2].host.id.MAC(), inner))
		if err = errors.Join(err, conn.Close()); err != nil {
			t.Fatal(err)
		}
		// Look for the routed inner packet, because the victim also receives the broadcast itself.
		if got := arrives(in, string([]byte{0, 0, 0, 0, 63, 253})); got != strings.HasPrefix(name, "control") {
			t.Errorf("%s: arrived is %t", name, got)
		}
	}
}

// otherNetwork sends from a container that is on the client, but not in the pod network.
func otherNetwork(t *testing.T, _ *testbed, pods []*pod) {
	victim, container := pods[1], netlab.New(t, "container")
	netlab.Join(container, "eth0", victim.host.NS, "other")
	victim.host.Run("ip link set other address 02:00:00:00:00:01")
	victim.host.Run("ip addr add 172.17.0.1/24 dev other")
	out, in := packetSocket(t, container), packetSocket(t, victim.NS)
	for source, want := range map[string]bool{"172.17.0.2": true, pods[2].ip: false} {
		_, err := out.Write(slices.Concat([]byte{2, 0, 0, 0, 0, 1}, macOf(container), ipv4(source, victim.ip, source)))
		if got := arrives(in, source); got != want || err != nil {
			t.Errorf("from %s: arrived is %t, error %v", source, got, err)
		}
	}
}

// TestNodeTokens gives each machine its own Consul token, and lets one machine attack the others.
//
//test:lane test-netbridge-short
func TestNodeTokens(t *testing.T) {
	b := newTestbedIn(t, netlab.New(t, "underlay"), true)
	b.settings.NodeTokens = true
	b.set()
	enroll := func(id string) string {
		cmd := exec.Command(program, "fabric", "enroll", id, "--fabric", fabricName, "--consul-address", b.consul.Address)
		if fabric.ID(id).Kind() == fabric.KindK8s {
			cmd.Args = append(cmd.Args, "--pod-cidr=10.244.1.0/24")
		}
		cmd.Env = append(os.Environ(), "CONSUL_HTTP_TOKEN="+consultest.Token)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return strings.TrimSpace(string(out))
	}
	withToken := func(config map[string]any) {
		node, file := config["node"].(map[string]any), t.TempDir()+"/token"
		config["consul"].(map[string]any)["tokenFile"] = file
		if err := os.WriteFile(file, []byte(enroll(fmt.Sprint(node["kind"], "/", node["id"]))), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	b.populate(withToken)
	runSteps(t, b, b, []step[*testbed]{{"all pods and hosts reach each other", allReachable}})

	const attacker = "nomad/aaa" // is the first in each list
	as, kv := &api.WriteOptions{Token: enroll(attacker)}, b.consul.Client.KV()
	if enroll(attacker) != as.Token {
		t.Error("a second enrollment has created a second token")
	}
	keys, _, _ := kv.Keys(fabricKeys, "", nil)
	for _, key := range append(keys, fabricKeys+"nodes/nomad/new", fabricKeys+"blocks/new") {
		if _, err := kv.Delete(key, as); (err == nil) != strings.HasSuffix(key, attacker) {
			t.Errorf("delete %s: got error %v", key, err)
		}
	}

	victim := b.hosts[0].waitFor("status", func(agent.Status) bool { return true }).Own
	forged := victim
	forged.Endpoint = netip.MustParseAddr("192.168.101.66")
	value, _ := json.Marshal(forged)
	if _, err := kv.Put(&api.KVPair{Key: fabricKeys + "nodes/" + attacker, Value: value}, as); err != nil {
		t.Fatal(err)
	}
	// A new machine does not know which of the two records came first.
	b.host("nomad/late", 1, 31, withToken).start()
	for _, h := range b.hosts {
		h.waitFor("report of the forged record", func(st agent.Status) bool {
			return len(st.Peers) == 3 && len(st.Refused) == 1 && strings.Contains(st.Refused[attacker], "belongs to nomad/nom1")
		})
	}
}
