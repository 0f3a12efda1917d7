package netbridge

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// TestWireGuard tests the wireguard backend. Each host has a process that implements its device.
func TestWireGuard(t *testing.T) {
	b := newWireGuardTestbed(t)
	runSteps(t, b, b, []step[*testbed]{
		{"all pods and hosts reach each other", allReachable},
		{"large packets", largePacketsWireGuard},
		{"packets are encrypted", unreadable},
		{"agents killed", agentsKilled},
		{"the device's process killed", wireguardKilled},
		{"forged key", forgedKey},
		{"node with a new key", newKey},
		{"network removed from a machine", wireguardRemoved},
	})
}

// newWireGuardTestbed is like [newTestbed], but with the wireguard backend.
func newWireGuardTestbed(t *testing.T) *testbed {
	t.Helper()
	b := newEmptyTestbed(t)
	need.File(t, "/dev/net/tun")
	b.settings.Backend = fabric.BackendWireGuard
	b.set()
	for i, id := range []fabric.ID{"nomad/nom1", "nomad/nom2", "k8s/k8s1"} {
		// The device name must be unique on the machine, because the sockets are not in the network namespace.
		b.host(id, 1+i%2, 11+i, func(c map[string]any) { c["device"] = fmt.Sprintf("nb%dx%d", os.Getpid(), i) })
	}
	b.hosts[0].Run("iptables -P FORWARD DROP")
	b.hosts[2].flannel()
	b.hosts[0].start()
	st := b.hosts[0].waitFor("report of the missing device",
		func(st agent.Status) bool { return st.Problems["overlay"] != "" })
	if text := st.Problems["overlay"]; strings.Contains(text, "no WireGuard") &&
		!strings.Contains(text, "run netbridge wireguard --device "+b.hosts[0].device) {
		t.Errorf("problem without a device: got %q, want one with the command to run", text)
	}
	for _, h := range b.hosts {
		h.startWireGuard()
	}
	for _, h := range b.hosts[1:] {
		h.start()
	}
	for _, h := range b.hosts {
		h.waitFor("complete list of peers",
			func(st agent.Status) bool { return len(st.Peers) == 2 && st.Incomplete == "" && len(st.Drift) == 0 })
	}
	return b
}

// startWireGuard starts the process that implements the host's device.
func (h *host) startWireGuard() {
	h.bed.t.Helper()
	h.wireguard = exec.Command(program, "wireguard", "--device", h.device)
	h.wireguard.Stdout, h.wireguard.Stderr = h.log, h.log
	if err := h.Start(h.wireguard); err != nil {
		h.bed.t.Fatal(err)
	}
}

// killWireGuard kills the process with SIGKILL, so that it does not delete its socket.
func (h *host) killWireGuard() {
	if h.wireguard != nil {
		_ = h.wireguard.Process.Kill()
		_ = h.wireguard.Wait() // killed
		h.wireguard = nil
	}
}

func (h *host) wireguardSocket() string { return "/var/run/wireguard/" + h.device + ".sock" }

// Packets up to the overlay's MTU arrive, and sending larger ones returns an error. allReachable has already sent 64
// KiB over TCP between all pods.
func largePacketsWireGuard(t *testing.T, _ *testbed, pods []*pod) {
	const headers = 28
	for _, to := range pods[1:] {
		if err := sendUDP(pods[0], to, 1440-headers); err != nil {
			t.Errorf("1440 bytes: %v", err)
		}
		if err := sendUDP(pods[0], to, 1441-headers); !errors.Is(err, syscall.EMSGSIZE) {
			t.Errorf("1441 bytes: got error %v, want EMSGSIZE", err)
		}
	}
}

// marker is the data that the tests search for in captured packets.
var marker = []byte("a secret that everybody knows")

// captured sends the marker from the pod on the first host to another pod, and captures the packets at that host's port
// of the underlay. It returns the number of overlay packets, and of those that contain the marker.
func captured(t *testing.T, b *testbed, pods []*pod) (frames, marked int) {
	t.Helper()
	return capturedAt(t, b, "p11", pods[0], pods[1])
}

// capturedAt is like [captured], for any two pods and any port of the underlay.
func capturedAt(t *testing.T, b *testbed, port string, from, to *pod) (frames, marked int) {
	t.Helper()
	const packets = 20
	var fd int
	b.underlay.Must(func() (err error) {
		dev, err := net.InterfaceByName(port)
		if err != nil {
			return err
		}
		all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW, int(all)); err != nil {
			return err
		}
		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: dev.Index})
	})
	defer unix.Close(fd)
	var in net.PacketConn
	to.Must(func() (err error) { in, err = net.ListenPacket("udp4", to.ip+":0"); return err })
	defer in.Close()
	out, err := from.Dial(t.Context(), "udp4", in.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	buf := make([]byte, 1<<16)
	for range packets {
		if _, err := out.Write(marker); err != nil {
			t.Fatal(err)
		}
		_ = in.SetReadDeadline(time.Now().Add(5 * time.Second))
		if n, _, err := in.ReadFrom(buf); err != nil || !bytes.Equal(buf[:n], marker) {
			t.Fatalf("receive: got %q, error %v, want %q", buf[:n], err, marker)
		}
	}
	for {
		n, _, err := unix.Recvfrom(fd, buf, unix.MSG_DONTWAIT)
		if err != nil {
			return frames, marked
		}
		// Ethernet, IPv4 without options, UDP.
		if f := buf[:n]; len(f) > 42 && f[23] == unix.IPPROTO_UDP && int(binary.BigEndian.Uint16(f[36:])) == b.settings.Port {
			frames++
			if bytes.Contains(f, marker) {
				marked++
			}
		}
	}
}

// Without encryption, the marker is visible. This also proves that the capture works.
func readable(t *testing.T, b *testbed, pods []*pod) {
	if frames, marked := captured(t, b, pods); marked < 20 {
		t.Errorf("captured %d overlay packets: got %d with the marker, want at least 20", frames, marked)
	}
}

func unreadable(t *testing.T, b *testbed, pods []*pod) {
	if frames, marked := captured(t, b, pods); marked > 0 || frames < 20 {
		t.Errorf("got %d overlay packets, %d of them with the marker, want at least 20 and none", frames, marked)
	}
}

// After the process that implements the device was killed and started again, the agent restores the device, and traffic
// continues in both directions.
func wireguardKilled(t *testing.T, b *testbed, pods []*pod) {
	h := pods[1].host
	var streams []*stream
	for i := range pods {
		for j := range pods {
			if i != j {
				streams = append(streams, newStream(t, pods[i], pods[j]))
			}
		}
	}
	h.killWireGuard()
	h.waitFor("report of the missing device", func(st agent.Status) bool { return st.Problems["overlay"] != "" })
	restarted := time.Now()
	h.startWireGuard()
	h.waitSettled()
	settled := time.Since(restarted)
	time.Sleep(3 * time.Second) // the streams continue without a fault
	var longest time.Duration
	for _, s := range streams {
		_, lost, text := s.end()
		t.Log(text)
		if !strings.Contains(s.name, h.Name) {
			if lost > 0 {
				t.Errorf("packets lost between other hosts: %s", text)
			}
			continue
		}
		if lost == 0 {
			t.Errorf("%s: got no lost packet, although the device did not exist", s.name)
		}
		longest = max(longest, s.lastLost().Sub(restarted))
	}
	t.Logf("after the restart, all packets arrived after %s, and the agent had no problem after %s",
		longest.Round(time.Millisecond), settled.Round(time.Millisecond))
	if longest > 2*time.Second {
		t.Errorf("packets were lost for %s after the restart, want at most 2s", longest)
	}
}

// lastLost returns the time at which the last lost packet was sent.
func (s *stream) lastLost() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	for n := s.sent; n > 0; n-- {
		if _, ok := s.got[n-1]; !ok {
			return s.began.Add(time.Duration(n-1) * time.Millisecond)
		}
	}
	return s.began
}

// key returns the key of the host's record in Consul.
func (b *testbed) key(h *host) string { return "netbridge/v1/" + fabricName + "/nodes/" + string(h.id) }

// The agents reject a changed WireGuard key in a peer's record. So nobody can receive a node's packets by changing its
// record.
func forgedKey(t *testing.T, b *testbed, pods []*pod) {
	h, kv := pods[1].host, b.consul.Client.KV()
	pair, _, err := kv.Get(b.key(h), nil)
	if err != nil {
		t.Fatal(err)
	}
	var n fabric.Node
	if err := json.Unmarshal(pair.Value, &n); err != nil {
		t.Fatal(err)
	}
	right := n.WG
	private, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		t.Fatal(err)
	}
	n.WG, n.Endpoint = private.PublicKey().String(), pods[2].host.ep
	data, _ := json.Marshal(n)
	lost, _ := b.countLoss(t, pods, func() {
		if _, err := kv.Put(&api.KVPair{Key: b.key(h), Value: data}, nil); err != nil {
			t.Fatal(err)
		}
		for _, o := range []*host{pods[0].host, pods[2].host} {
			st := o.waitFor("rejected peer", func(st agent.Status) bool { return st.Refused[h.id] != "" })
			if text := st.Refused[h.id]; !strings.Contains(text, "key has changed") ||
				!strings.Contains(text, "delete nodes/"+string(h.id)) {
				t.Errorf("%s: got reason %q, want one with the changed key and the fix", o.id, text)
			}
			if st.Peers[h.id].WG != right || st.Peers[h.id].Endpoint != h.ep {
				t.Errorf("%s uses the forged record: got %+v", o.id, st.Peers[h.id])
			}
		}
	})
	if lost > 0 {
		t.Errorf("got %d lost packets, want none", lost)
	}
	b.renew(t, h)
}

// renew deletes the record, as the reason of the rejection suggests, and waits until all agents have accepted the
// host's key.
func (b *testbed) renew(t *testing.T, h *host) {
	t.Helper()
	began := time.Now()
	if _, err := b.consul.Client.KV().Delete(b.key(h), nil); err != nil {
		t.Fatal(err)
	}
	own, err := h.status()
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range b.hosts {
		o.waitFor("new key", func(st agent.Status) bool {
			return (o == h || st.Peers[h.id].WG == own.Own.WG) && len(st.Refused) == 0 && st.Incomplete == "" &&
				len(st.Drift) == 0
		})
	}
	t.Logf("all agents accepted the key %s after the record was deleted", time.Since(began).Round(time.Millisecond))
}

// Peers accept the new key of a node that has lost its old one only after an operator has deleted its record.
func newKey(t *testing.T, b *testbed, pods []*pod) {
	h := pods[1].host
	before, err := h.status()
	if err != nil {
		t.Fatal(err)
	}
	h.kill()
	h.killWireGuard()
	if err := os.Remove(filepath.Join(h.dir, "state", "wireguard.key")); err != nil {
		t.Fatal(err)
	}
	h.startWireGuard()
	h.start()
	for _, o := range []*host{pods[0].host, pods[2].host} {
		o.waitFor("rejected peer", func(st agent.Status) bool { return st.Refused[h.id] != "" })
	}
	if seen, err := sourceSeen(pods[0].NS, pods[1].NS, pods[1].ip, 10); err == nil {
		t.Errorf("the node is reachable before its new key is accepted, from %s", seen)
	}
	b.renew(t, h)
	if now, err := h.status(); err != nil || now.Own.WG == before.Own.WG {
		t.Error("the node still has its old key, or no status:", err)
	}
	for _, p := range []*pod{pods[0], pods[2]} {
		if seen, err := sourceSeen(p.NS, pods[1].NS, pods[1].ip, 65536); err != nil || seen != p.ip {
			t.Errorf("from %s: got source address %s, error %v, want %s", p.host.Name, seen, err, p.ip)
		}
	}
}

// netbridge remove also ends the process that implements the device.
func wireguardRemoved(t *testing.T, _ *testbed, pods []*pod) {
	h := pods[2].host
	h.kill()
	out, err := h.Try(program, "remove", "--config", h.config)
	if err != nil || !strings.Contains(out, "removed device "+h.device) {
		t.Errorf("netbridge remove: got %q, error %v", out, err)
	}
	if links := h.Run("ip -br link show"); strings.Contains(links, h.device) {
		t.Errorf("device %s still exists:\n%s", h.device, links)
	}
	ended := make(chan error, 1)
	go func() { ended <- h.wireguard.Wait() }()
	select {
	case <-ended:
		h.wireguard = nil
	case <-time.After(10 * time.Second):
		t.Error("netbridge wireguard is still running")
	}
}
