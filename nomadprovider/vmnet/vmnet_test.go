package vmnet

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// testbed is a client with pods on a bridge, like Nomad's bridge network.
type testbed struct{ client *netlab.NS }

// vm is a pod with a guest. The guest is another namespace, and the tap is a veth device.
type vm struct {
	pod, guest *netlab.NS
	address    string
	mac        net.HardwareAddr
}

const clientAddress = "10.1.0.1"

func newTestbed(t *testing.T) *testbed {
	netlab.RequireRoot(t, "ip", "bridge")
	b := &testbed{client: netlab.New(t, "client")}
	b.client.Run("ip link add pods type bridge")
	b.client.Run("ip address add " + clientAddress + "/24 dev pods")
	b.client.Run("ip link set pods up")
	return b
}

// pod creates a pod with an address and without a guest.
func (b *testbed) pod(t *testing.T, n byte) *netlab.NS {
	t.Helper()
	p := netlab.New(t, fmt.Sprintf("pod%d", n))
	host := fmt.Sprintf("veth%d", n)
	netlab.Join(b.client, host, p, "eth0")
	b.client.Run("ip link set " + host + " mtu 1450 master pods")
	b.client.Run("bridge link set dev " + host + " hairpin on")
	p.Run(fmt.Sprintf("ip address add 10.1.0.%d/24 dev eth0", n))
	p.Run("ip link set eth0 mtu 1450")
	p.Run("ip route add default via " + clientAddress)
	return p
}

// vm creates a pod whose guest already has its address.
func (b *testbed) vm(t *testing.T, n byte) *vm {
	t.Helper()
	v := b.vmWithoutAddress(t, n)
	v.guest.Run("ip address add " + v.address + "/24 dev eth0")
	v.guest.Run("ip route add default via " + clientAddress)
	return v
}

// vmWithoutAddress creates a pod whose guest has no address yet.
func (b *testbed) vmWithoutAddress(t *testing.T, n byte) *vm {
	t.Helper()
	v := &vm{pod: b.pod(t, n), guest: netlab.New(t, fmt.Sprintf("guest%d", n)), address: fmt.Sprintf("10.1.0.%d", n),
		mac: net.HardwareAddr{2, 0, 0, 0, 0, n}}
	netlab.Join(v.pod, tapName, v.guest, "eth0")
	v.guest.Run("ip link set eth0 address " + v.mac.String())
	v.pod.Must(func() error { return Connect(v.mac) })
	return v
}

// serve runs a server in a namespace. It sends each client its address, then echoes lines.
func serve(t *testing.T, n *netlab.NS) (port string) {
	t.Helper()
	var l net.Listener
	n.Must(func() (err error) {
		l, err = net.Listen("tcp4", "0.0.0.0:0")
		return err
	})
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
				fmt.Fprintln(c, host)
				for s := bufio.NewScanner(c); s.Scan(); {
					fmt.Fprintln(c, s.Text())
				}
			}()
		}
	}()
	_, port, _ = net.SplitHostPort(l.Addr().String())
	return port
}

// call connects to a server of serve and returns the client address that the server sees.
func call(t *testing.T, from *netlab.NS, address string) (conn net.Conn, seen string, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if conn, err = from.Dial(ctx, "tcp4", address); err != nil {
		return nil, "", err
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetReadDeadline(time.Now().Add(2 * time.Second))
	line, err := bufio.NewReader(conn).ReadString('\n')
	return conn, strings.TrimSpace(line), err
}

func mustSee(t *testing.T, from *netlab.NS, address, want string) net.Conn {
	t.Helper()
	conn, seen, err := call(t, from, address)
	if err != nil || seen != want {
		t.Fatalf("the server at %s sees %s as %q, want %q: %v", address, from.Name, seen, want, err)
	}
	return conn
}

func TestHand(t *testing.T) {
	b := newTestbed(t)
	one, two, plain := b.vm(t, 11), b.vm(t, 12), b.pod(t, 13)
	onePort, twoPort := serve(t, one.guest), serve(t, two.guest)
	plainPort, clientPort := serve(t, plain), serve(t, b.client)

	mustSee(t, b.client, one.address+":"+onePort, clientAddress)
	mustSee(t, plain, one.address+":"+onePort, "10.1.0.13")
	mustSee(t, two.guest, one.address+":"+onePort, two.address)
	mustSee(t, one.guest, "10.1.0.13:"+plainPort, one.address)
	mustSee(t, one.guest, clientAddress+":"+clientPort, one.address)
	// From the pod's namespace, its address leads to its own guest.
	open := mustSee(t, one.pod, one.address+":"+onePort, self.String())
	mustSee(t, two.pod, two.address+":"+twoPort, self.String())

	// A guest with a route for the link-local range sends ARP requests for the namespace's address.
	one.guest.Run("ip route add 169.254.0.0/16 dev eth0")
	mustSee(t, one.pod, one.address+":"+onePort, self.String())
	if out := one.guest.Run("ip neigh show " + self.String()); !strings.Contains(out, bridgeMAC(one.mac).String()) {
		t.Errorf("the guest's neighbours for %s: %q", self, out)
	}

	// Another call keeps open connections.
	one.pod.Must(func() error { return Connect(one.mac) })
	if _, err := fmt.Fprintln(open, "still there"); err != nil {
		t.Error(err)
	}
	if line, err := bufio.NewReader(open).ReadString('\n'); line != "still there\n" {
		t.Errorf("an open connection returns %q: %v", line, err)
	}
	mustSee(t, b.client, one.address+":"+onePort, clientAddress)

	// The namespace can reach only the guest, because replies from others would go to the guest.
	if _, _, err := call(t, one.pod, clientAddress+":"+clientPort); err == nil ||
		!strings.Contains(err.Error(), "no route to host") {
		t.Errorf("the namespace reaches others: %v", err)
	}
	one.pod.Must(func() error {
		for address, want := range map[string]string{"127.0.0.1:80": "10.1.0.11:80", "localhost:80": "10.1.0.11:80",
			"[::1]:80": "10.1.0.11:80", "10.9.9.9:80": "10.9.9.9:80", "odd": "odd"} {
			if got := DialAddress(address); got != want {
				t.Errorf("%s is %s, want %s", address, got, want)
			}
		}
		return nil
	})
	plain.Must(func() error {
		if got := DialAddress("127.0.0.1:80"); got != "127.0.0.1:80" {
			t.Errorf("a pod's own loopback is %s", got)
		}
		return nil
	})
}

// Packets of a guest with another source address or MAC are dropped.
func TestSources(t *testing.T) {
	b := newTestbed(t)
	v := b.vm(t, 11)
	port := serve(t, b.client)
	mustSee(t, v.guest, clientAddress+":"+port, v.address)
	v.guest.Run("ip address add 10.1.0.99/24 dev eth0")
	v.guest.Run("ip route change default via " + clientAddress + " src 10.1.0.99")
	v.guest.Run("ip route add " + clientAddress + "/32 dev eth0 src 10.1.0.99")
	if _, seen, err := call(t, v.guest, clientAddress+":"+port); err == nil {
		t.Errorf("the server sees the guest as %s", seen)
	}
	v.guest.Run("ip route del " + clientAddress + "/32 dev eth0")
	mustSee(t, v.guest, clientAddress+":"+port, v.address)
	v.guest.Run("ip link set eth0 address 02:00:00:00:00:99")
	v.guest.Run("ip neigh flush dev eth0")
	if _, seen, err := call(t, v.guest, clientAddress+":"+port); err == nil {
		t.Errorf("the server sees a guest with another MAC as %s", seen)
	}
}

// The tap stays when the process that has opened it ends.
func TestTapStays(t *testing.T) {
	b := newTestbed(t)
	need.File(t, "/dev/net/tun")
	p := b.pod(t, 11)
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 11}
	p.Must(func() error { return Connect(mac) })
	carrier := func() bool { return strings.Contains(p.Run("ip link show "+tapName), "LOWER_UP") }
	for range 2 {
		if carrier() {
			t.Error("the tap is already open")
		}
		attrs := netlink.NewLinkAttrs()
		attrs.Name = tapName
		// Same flags as in qemu (tap_open in net/tap-linux.c).
		tap := &netlink.Tuntap{LinkAttrs: attrs, Mode: netlink.TUNTAP_MODE_TAP,
			Flags: netlink.TUNTAP_NO_PI | netlink.TUNTAP_VNET_HDR | netlink.TUNTAP_ONE_QUEUE, Queues: 1}
		p.Must(func() error { return netlink.LinkAdd(tap) })
		if !carrier() {
			t.Error("the tap is not open")
		}
		p.Must(func() error { return Connect(mac) })
		for _, f := range tap.Fds {
			f.Close()
		}
	}
	if out := p.Run("ip link show " + tapName); !strings.Contains(out, "master "+bridgeName) ||
		!strings.Contains(out, "mtu 1450") {
		t.Error(out)
	}
}

// With a guest, the CNI operations CHECK and DEL still succeed, and DEL removes the masquerading.
func TestCNI(t *testing.T) {
	b := newTestbed(t)
	plugins := ""
	for _, dir := range append(filepath.SplitList(os.Getenv("CNI_PATH")), "/opt/cni/bin", "/usr/lib/cni",
		"/usr/libexec/cni") {
		if _, err := os.Stat(filepath.Join(dir, "bridge")); err == nil && plugins == "" {
			plugins = dir
		}
	}
	need.Programs(t, "iptables")
	need.That(t, plugins != "", "the CNI plugins")
	list, err := libcni.ConfListFromBytes(fmt.Appendf(nil,
		`{"cniVersion": "1.0.0", "name": "testbed", "plugins": [{"type": "bridge", "bridge": "cni9",
		"isGateway": true, "ipMasq": true, "hairpinMode": true, "ipam": {"type": "host-local", "dataDir": %q,
		"ranges": [[{"subnet": "10.2.0.0/24"}]], "routes": [{"dst": "0.0.0.0/0"}]}}]}`, t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	cni := libcni.NewCNIConfigWithCacheDir([]string{plugins}, t.TempDir(), nil)
	p := netlab.New(t, "pod")
	rt := &libcni.RuntimeConf{ContainerID: "one", NetNS: p.Path(), IfName: "eth0"}
	in := func(what string, f func(context.Context) error) {
		t.Helper()
		if err := b.client.Do(func() error { return f(t.Context()) }); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	in("ADD", func(ctx context.Context) error {
		_, err := cni.AddNetworkList(ctx, list, rt)
		return err
	})
	in("CHECK", func(ctx context.Context) error { return cni.CheckNetworkList(ctx, list, rt) })
	p.Must(func() error { return Connect(net.HardwareAddr{2, 0, 0, 0, 0, 1}) })
	in("CHECK with a guest", func(ctx context.Context) error { return cni.CheckNetworkList(ctx, list, rt) })
	if out := b.client.Run("iptables-save -t nat"); !strings.Contains(out, "10.2.0.2") {
		t.Errorf("no masquerading: %s", out)
	}
	in("DEL", func(ctx context.Context) error { return cni.DelNetworkList(ctx, list, rt) })
	if out := b.client.Run("iptables-save -t nat"); strings.Contains(out, "10.2.0.2") {
		t.Errorf("masquerading is left: %s", out)
	}
}

func TestNoPod(t *testing.T) {
	netlab.RequireRoot(t)
	netlab.New(t, "empty").Must(func() error {
		if err := Connect(net.HardwareAddr{2, 0, 0, 0, 0, 1}); err == nil ||
			!strings.Contains(err.Error(), "no device with an IPv4 address") {
			return fmt.Errorf("without a device: %v", err)
		}
		return nil
	})
}
