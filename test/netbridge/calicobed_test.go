package netbridge

import (
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// calicoBed has two nodes with a stand-in for calico-node 3.32 with VXLAN and iptables, and a Nomad client. No agent
// runs yet, and the nodes' FORWARD chains drop by default. The stand-in has these traits of the real program:
//   - It takes the address of the newest device that its list does not exclude (the method first-found), and sends its
//     tunnel packets from there. It accepts them only from the address that the other node has chosen.
//   - It inserts its jump at the top of FORWARD, and appends a rule that accepts what the policies have allowed.
//
// It looks at the devices every 50 ms instead of once a minute. It repairs FORWARD only when the test says so, for which
// the real one can take three minutes.
type calicoBed struct {
	*testbed
	bystanders
	nodes  [2]*calicoNode
	client *host
}

type calicoNode struct {
	*host
	// number is the third byte of its pods' addresses.
	number int

	mu sync.Mutex
	// address is what the real one writes into the annotation projectcalico.org/IPv4Address.
	address netip.Addr
	changes int
	// tunnel has the addresses of both ends of the current tunnel.
	tunnel atomic.Pointer[[2]netip.Addr]
}

// calicoSkips matches the devices that first-found skips.
var calicoSkips = regexp.MustCompile(
	`^(lo$|docker|br-|cbr|dummy|virbr|lxcbr|veth|cali|tunl|flannel|kube-ipvs|cni|vxlan\.calico|wireguard\.cali|nodelocaldns)`)

func newCalicoBed(t *testing.T) *calicoBed {
	b := &calicoBed{testbed: newEmptyTestbed(t)}
	b.client = b.host("nomad/client", 1, 11)
	for i := range b.nodes {
		n := &calicoNode{number: i + 1}
		n.host = b.host(fabric.ID(fmt.Sprint("k8s/node", n.number)), n.number, 20+n.number, func(c map[string]any) {
			delete(c, "device")
			c["node"].(map[string]any)["podCIDRs"] = []string{fmt.Sprintf("10.244.%d.0/24", n.number)}
		})
		allowForwarding(n.NS)
		n.Run("iptables -P FORWARD DROP")
		n.address, b.nodes[i] = n.firstFound(), n
	}
	b.from, b.to, b.denied = b.nodes[0].addPod(t, 2), b.nodes[1].addPod(t, 2), b.nodes[1].addPod(t, 3)
	var monitors sync.WaitGroup
	t.Cleanup(monitors.Wait)
	for i, n := range b.nodes {
		b.writeRules(n)
		monitors.Go(func() { n.monitor(t, b.nodes[1-i]) })
	}
	b.awaitChoice(false)
	return b
}

func (n *calicoNode) addPod(t *testing.T, number int) *pod {
	p := &pod{NS: netlab.New(t, "pod"), host: n.host, ip: fmt.Sprintf("10.244.%d.%d", n.number, number)}
	device := fmt.Sprint("cali", number)
	netlab.Join(n.NS, device, p.NS, "eth0")
	n.Run("ip link set " + device + " address ee:ee:ee:ee:ee:ee")
	n.Run("ip route add " + p.ip + " dev " + device)
	p.Run("ip link set eth0 mtu 1400")
	p.Run("ip address add " + p.ip + "/32 dev eth0")
	p.Run("ip neighbour add 169.254.1.1 lladdr ee:ee:ee:ee:ee:ee dev eth0")
	p.Run("ip route add default via 169.254.1.1 dev eth0 onlink")
	return p
}

// writeRules writes Calico's part of FORWARD in one transaction.
func (b *calicoBed) writeRules(n *calicoNode) {
	n.Run("iptables-restore --noflush " + tempFile(b.t, `*filter
:cali-FORWARD - [0:0]
-A cali-FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A cali-FORWARD -i cali+ -j MARK --set-xmark 0x10000/0x10000
-A cali-FORWARD -o cali+ -d `+b.denied.ip+` -j DROP
-A cali-FORWARD -o cali+ -j ACCEPT
-I FORWARD -m comment --comment "cali:wUHhoiAYhphO9Mso" -j cali-FORWARD
-A FORWARD -m comment --comment "Policy explicitly accepted packet." -m mark --mark 0x10000/0x10000 -j ACCEPT
COMMIT`))
}

func (n *calicoNode) firstFound() (found netip.Addr) {
	_ = n.Do(func() error {
		devices, _ := net.Interfaces() // none while they change
		for _, d := range slices.Backward(devices) {
			addresses, _ := netlink.AddrList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: d.Index}}, netlink.FAMILY_V4)
			if len(addresses) > 0 && !calicoSkips.MatchString(d.Name) {
				found, _ = netip.AddrFromSlice(addresses[0].IP.To4())
				break
			}
		}
		return nil
	})
	return found
}

// chosen returns the node's address, and how often it has changed.
func (n *calicoNode) chosen() (netip.Addr, int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.address, n.changes
}

func (n *calicoNode) hasTunnel(own, peer netip.Addr) bool {
	ends := n.tunnel.Load()
	return ends != nil && *ends == [2]netip.Addr{own, peer}
}

// awaitChoice waits until both nodes have a tunnel between their overlay addresses, or between their real ones.
func (b *calicoBed) awaitChoice(overlay bool) {
	b.t.Helper()
	eventually(b.t, "Calico's choice", 20*time.Second, func() bool {
		one, _ := b.nodes[0].chosen()
		two, _ := b.nodes[1].chosen()
		return b.settings.HostCIDR.Contains(one) == overlay && b.settings.HostCIDR.Contains(two) == overlay &&
			b.nodes[0].hasTunnel(one, two) && b.nodes[1].hasTunnel(two, one)
	})
	awaitCall(b.t, b.from, b.to)
}

// monitor follows the addresses of both nodes until the test ends.
func (n *calicoNode) monitor(t *testing.T, other *calicoNode) {
	for ; t.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
		found := n.firstFound()
		n.mu.Lock()
		if found.IsValid() && found != n.address {
			n.address, n.changes = found, n.changes+1
		}
		n.mu.Unlock()
		own, _ := n.chosen()
		peer, _ := other.chosen()
		if n.hasTunnel(own, peer) {
			continue
		}
		script := strings.NewReplacer("OWN", own.String(), "PEER", peer.String(), "HERE", fmt.Sprint(n.number),
			"THERE", fmt.Sprint(other.number)).Replace(`ip link delete vxlan.calico || true
			iptables -t raw -F; iptables -t raw -A PREROUTING ! -s PEER -p udp --dport 4789 -j DROP
			ip link add vxlan.calico address 66:00:00:00:00:0HERE mtu 1400 up type vxlan id 4096 local OWN dstport 4789 nolearning
			ip address add 10.244.HERE.0/32 dev vxlan.calico
			ip neighbour add 10.244.THERE.0 lladdr 66:00:00:00:00:0THERE dev vxlan.calico
			bridge fdb add 66:00:00:00:00:0THERE dev vxlan.calico dst PEER
			ip route add 10.244.THERE.0/24 via 10.244.THERE.0 dev vxlan.calico onlink`)
		if out, err := n.Try("sh", "-ec", script); err != nil {
			t.Errorf("Calico's tunnel on %s: %v\n%s", n.Name, err, out)
		}
		n.tunnel.Store(&[2]netip.Addr{own, peer})
	}
}
