// Package clientlab builds a Nomad client with pods from network namespaces that have no way out.
package clientlab

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policycompile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// Bridge is the device of the pods.
const Bridge = "nbr0"

// The addresses of the client, and that of the machine beside it.
const Gateway, NameServer, Overlay, Uplink, Neighbour = "10.1.0.1", "169.254.20.53", "10.2.0.2", "192.0.2.1", "192.0.2.2"

// Lab has a client, and the machine that is its default gateway.
type Lab struct {
	Client, World *netlab.NS

	t       testing.TB
	pods    []netip.Addr
	arrived chan string
}

// New returns a lab without pods.
func New(t testing.TB) *Lab {
	netlab.RequireRoot(t, "ip", "nft", "sysctl")
	l := &Lab{Client: netlab.New(t, "client"), World: netlab.New(t, "world"), t: t, arrived: make(chan string, 100)}
	netlab.Join(l.Client, "uplink", l.World, "eth0")
	for _, line := range []string{
		"ip link add nbr0 address 02:00:00:00:00:01 type bridge", "ip link set nbr0 up",
		"ip address add " + Gateway + "/24 dev nbr0", "ip address add " + NameServer + " dev nbr0",
		"ip address add " + Overlay + " dev lo", "ip address add " + Uplink + "/24 dev uplink",
		"ip route add default via " + Neighbour,
		"sysctl net.ipv4.ip_forward=1 net.ipv4.conf.nbr0.route_localnet=1", // CNI's plugin for host ports sets the second
	} {
		l.Client.Run(line)
	}
	l.World.Run("ip address add " + Neighbour + "/24 dev eth0")
	l.World.Run("ip route add default via " + Uplink)
	return l
}

// Pod adds the pod 10.1.0.N.
func (l *Lab) Pod(n byte) *netlab.NS {
	pod, port, address := netlab.New(l.t, fmt.Sprint("pod", n)), fmt.Sprint("veth", n), netip.AddrFrom4([4]byte{10, 1, 0, n})
	netlab.Join(l.Client, port, pod, "eth0")
	l.Client.Run("ip link set " + port + " master " + Bridge)
	pod.Run("ip address add " + address.String() + "/24 dev eth0")
	pod.Run("ip route add default via " + Gateway)
	l.pods = append(l.pods, address)
	return pod
}

// Forward translates destinations, as kube-proxy and Docker do. The arguments are pairs of addresses with ports.
func (l *Lab) Forward(pairs ...string) {
	l.Client.Run("nft add table ip forwards")
	for _, hook := range []string{"prerouting", "output"} {
		l.Client.Run("nft -- add chain ip forwards at_" + hook + " { type nat hook " + hook + " priority -100 ; }")
		for pair := range slices.Chunk(pairs, 2) {
			host, port, _ := strings.Cut(pair[0], ":")
			l.Client.Run(fmt.Sprintf("nft add rule ip forwards at_%s ip daddr %s udp dport %s dnat to %s", hook, host, port, pair[1]))
		}
	}
}

// Enforce writes the rules for the spec of a NetworkPolicy that selects all pods, or for none. Their addresses get
// the flags, too.
func (l *Lab) Enforce(spec string, flags policytable.Flags, dnsServers ...netip.Addr) {
	l.t.Helper()
	in := policycompile.Input{
		Owners: map[netip.Addr]*policycompile.Pod{}, Local: l.pods, Client: netip.MustParseAddr(Overlay),
		DNS: policycompile.DNSTargets(dnsServers, nil, nil),
	}
	for _, address := range l.pods {
		in.Owners[address], _ = policycompile.NewPod(&corev1.Pod{Spec: corev1.PodSpec{NodeName: "node"}})
	}
	if spec != "" {
		var object networkingv1.NetworkPolicy
		if err := yaml.UnmarshalStrict([]byte(spec), &object.Spec); err != nil {
			l.t.Fatal(err)
		}
		policy, _ := policycompile.NewPolicy(&object)
		in.Policies = map[string][]*policycompile.Policy{"": {policy}}
	}
	out := policycompile.Compile(in)
	for address := range out.Gate {
		out.Gate[address] |= flags
	}
	out.Gate[netip.MustParseAddr(NameServer)] = policytable.NameServer
	l.Client.Must(func() error {
		w := policytable.Writer{Bridge: Bridge}
		_, err := w.Read()
		return errors.Join(err, w.Prepare(out.Program), w.Switch(out.Program, out.Gate), w.Sweep(out.Program))
	})
}

// Listen takes the datagrams for some ports of all addresses of a namespace. It sends no answers.
func (l *Lab) Listen(ns *netlab.NS, ports ...int) {
	for _, port := range ports {
		l.listen(ns, "udp4", port)
		l.listen(ns, "udp6", port)
	}
}

func (l *Lab) listen(ns *netlab.NS, network string, port int) {
	var server net.PacketConn
	ns.Must(func() (err error) { server, err = net.ListenPacket(network, fmt.Sprint(":", port)); return err })
	l.t.Cleanup(func() { server.Close() })
	go func() {
		for text := make([]byte, 100); ; {
			n, _, err := server.ReadFrom(text)
			if err != nil {
				return
			}
			l.arrived <- string(text[:n])
		}
	}()
}

// A Way is that of a datagram. From is an optional source address.
type Way struct{ From, To string }

// Expect sends a datagram on each way, and compares the names of those that arrive.
func (l *Lab) Expect(from *netlab.NS, ways map[string]Way, want string) {
	l.t.Helper()
	for name, way := range ways {
		from.Must(func() error {
			d := net.Dialer{LocalAddr: &net.UDPAddr{IP: net.ParseIP(way.From)}}
			c, err := d.Dial("udp", way.To)
			if err == nil {
				l.t.Cleanup(func() { c.Close() }) // so that no later datagram gets its port
				_, _ = c.Write([]byte(name))      // the sender's own firewall causes an error
			}
			return err
		})
	}
	var got []string
	for wanted := strings.Fields(want); ; {
		wait := 100 * time.Millisecond
		if slices.ContainsFunc(wanted, func(name string) bool { return !slices.Contains(got, name) }) {
			wait = 10 * time.Second
		}
		select {
		case name := <-l.arrived:
			got = append(got, name)
		case <-time.After(wait):
			slices.Sort(wanted)
			if got = slices.Compact(slices.Sorted(slices.Values(got))); !slices.Equal(got, wanted) {
				l.t.Fatalf("got %v, want %v:\n%s", got, wanted, l.Client.Run("nft list ruleset"))
			}
			return
		}
	}
}

// Serve runs a TCP server that closes each connection.
func (l *Lab) Serve(ns *netlab.NS, port int) {
	var server net.Listener
	ns.Must(func() (err error) { server, err = net.Listen("tcp4", fmt.Sprint(":", port)); return err })
	l.t.Cleanup(func() { server.Close() })
	go func() {
		for c, err := server.Accept(); err == nil; c, err = server.Accept() {
			c.Close()
		}
	}()
}

// Connect ends the test unless a TCP connection gets its answers.
func (l *Lab) Connect(from *netlab.NS, to string) {
	l.t.Helper()
	from.Must(func() error {
		c, err := net.DialTimeout("tcp4", to, 30*time.Second)
		if err == nil {
			c.Close()
		}
		return err
	})
}
