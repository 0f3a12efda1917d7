package vmnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/server4"
	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// client is a DHCP client on the interface of a guest.
type client struct {
	t    *testing.T
	conn *net.UDPConn
}

func newClient(t *testing.T, n *netlab.NS) *client {
	t.Helper()
	c := &client{t: t}
	n.Must(func() (err error) {
		c.conn, err = server4.NewIPv4UDPConn("eth0", &net.UDPAddr{Port: dhcpv4.ClientPort})
		return err
	})
	t.Cleanup(func() { c.conn.Close() })
	return c
}

// send sends a message, with retries, and returns the reply, or nil if there is none.
func (c *client) send(m *dhcpv4.DHCPv4, tries int) *dhcpv4.DHCPv4 {
	c.t.Helper()
	buf := make([]byte, 2048)
	for range tries {
		if _, err := c.conn.WriteTo(m.ToBytes(), &net.UDPAddr{IP: net.IPv4bcast, Port: dhcpv4.ServerPort}); err != nil {
			c.t.Fatal(err)
		}
		_ = c.conn.SetReadDeadline(time.Now().Add(500 * time.Millisecond))
		if n, _, err := c.conn.ReadFrom(buf); err == nil {
			answer, err := dhcpv4.FromBytes(buf[:n])
			if err != nil {
				c.t.Fatal(err)
			}
			if answer.TransactionID == m.TransactionID {
				return answer
			}
		}
	}
	return nil
}

func TestDHCP(t *testing.T) {
	b := newTestbed(t)
	resolv := filepath.Join(t.TempDir(), "resolv.conf")
	config := "# one\nnameserver 127.0.0.53\nnameserver 10.96.0.10\n" +
		"search default.svc.cluster.local svc.cluster.local\noptions ndots:5\n"
	if err := os.WriteFile(resolv, []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	p := b.pod(t, 11)
	v := b.vmWithoutAddress(t, 12) // another VM on the client, which must not get replies
	guest := netlab.New(t, "guest")
	netlab.Join(p, tapName, guest, "eth0")
	mac := net.HardwareAddr{2, 0, 0, 0, 0, 11}
	guest.Run("ip link set eth0 address " + mac.String())
	p.Must(func() error { return Connect(mac) })
	var server *Server
	servers, searches := Resolvers(resolv)
	p.Must(func() (err error) {
		server, err = Listen(servers, searches, func(err error) { t.Error(err) })
		return err
	})
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- server.Serve(ctx) }()

	c := newClient(t, guest)
	discover, err := dhcpv4.NewDiscovery(mac)
	if err != nil {
		t.Fatal(err)
	}
	offer := c.send(discover, 10)
	if offer == nil || offer.MessageType() != dhcpv4.MessageTypeOffer || offer.YourIPAddr.String() != "10.1.0.11" {
		t.Fatalf("offer %v", offer)
	}
	request, err := dhcpv4.NewRequestFromOffer(offer)
	if err != nil {
		t.Fatal(err)
	}
	ack := c.send(request, 4)
	if ack == nil || ack.MessageType() != dhcpv4.MessageTypeAck {
		t.Fatalf("ack %v", ack)
	}
	mtu, _ := dhcpv4.GetUint16(dhcpv4.OptionInterfaceMTU, ack.Options)
	if ones, _ := ack.SubnetMask().Size(); ones != 24 || mtu != 1450 || len(ack.Router()) != 1 ||
		ack.Router()[0].String() != clientAddress ||
		ack.IPAddressLeaseTime(0) != infiniteLease*time.Second || !ack.ServerIdentifier().Equal(self.AsSlice()) ||
		ack.ClasslessStaticRoute() != nil {
		t.Errorf("%s", ack.Summary())
	}
	if dns := ack.DNS(); len(dns) != 1 || dns[0].String() != "10.96.0.10" ||
		ack.DomainName() != "default.svc.cluster.local" ||
		!slices.Equal(ack.DomainSearch().Labels, []string{"default.svc.cluster.local", "svc.cluster.local"}) {
		t.Errorf("name servers: %s", ack.Summary())
	}
	request.UpdateOption(dhcpv4.OptRequestedIPAddress(net.IP{10, 1, 0, 99}))
	if nak := c.send(request, 4); nak == nil || nak.MessageType() != dhcpv4.MessageTypeNak {
		t.Errorf("a request for another address is not rejected: %v", nak)
	}
	request.UpdateOption(dhcpv4.OptServerIdentifier(net.IP{10, 1, 0, 1}))
	if answer := c.send(request, 1); answer != nil {
		t.Errorf("a request to another server is answered: %s", answer.Summary())
	}
	// The other VM has no server, and must not reach this one.
	if answer := newClient(t, v.guest).send(discover, 1); answer != nil {
		t.Errorf("another pod's guest is answered: %s", answer.Summary())
	}
	stop()
	if err := <-served; err != nil {
		t.Error(err)
	}
}

func TestClassless(t *testing.T) {
	link := &netlink.Dummy{LinkAttrs: netlink.LinkAttrs{MTU: 1500}}
	gw := netip.MustParseAddr
	for name, tc := range map[string]struct {
		up   uplink
		want []string
	}{
		"plain":      {uplink{address: netip.MustParsePrefix("10.0.0.2/24"), gateway: gw("10.0.0.1")}, nil},
		"no gateway": {uplink{address: netip.MustParsePrefix("10.0.0.2/24")}, nil},
		"gateway elsewhere": {uplink{address: netip.MustParsePrefix("10.0.0.2/32"), gateway: gw("169.254.1.1")},
			[]string{"169.254.1.1/32 0.0.0.0", "0.0.0.0/0 169.254.1.1"}},
		"with routes": {uplink{address: netip.MustParsePrefix("10.0.0.2/32"), gateway: gw("169.254.1.1"), routes: []route{
			{netip.MustParsePrefix("10.9.0.0/16"), gw("169.254.1.1")}, {netip.MustParsePrefix("169.254.1.1/32"), netip.Addr{}}}},
			[]string{"169.254.1.1/32 0.0.0.0", "10.9.0.0/16 169.254.1.1", "0.0.0.0/0 169.254.1.1"}},
	} {
		tc.up.link = link
		var got []string
		for _, r := range classlessRoutes(&tc.up) {
			got = append(got, r.Dest.String()+" "+r.Router.String())
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}

func TestResolvers(t *testing.T) {
	if servers, searches := Resolvers(filepath.Join(t.TempDir(), "none")); servers != nil || searches != nil {
		t.Error(servers, searches)
	}
}

// The longest search list of Kubernetes must not cost a guest its address.
func TestLongSearchList(t *testing.T) {
	up := &uplink{link: &netlink.Dummy{LinkAttrs: netlink.LinkAttrs{MTU: 1400}}, address: netip.MustParsePrefix("10.0.0.2/24")}
	var searches []string
	for i := range 32 {
		searches = append(searches, fmt.Sprintf("%s%02d.example", strings.Repeat("a", 52), i))
	}
	for asked, want := range map[uint16]int{576: 4, 9000: 19} {
		m, _ := dhcpv4.NewDiscovery(make(net.HardwareAddr, 6), dhcpv4.WithOption(dhcpv4.OptMaxMessageSize(asked)))
		r, err := reply(m, up, []net.IP{net.ParseIP("2001:db8::1")}, searches)
		if err != nil {
			t.Fatal(err)
		}
		size := 28 + len(r.ToBytes())
		if size > min(int(asked), 1400) || !slices.Equal(r.DomainSearch().Labels, searches[:want]) ||
			r.Options.Has(dhcpv4.OptionDomainNameServer) {
			t.Errorf("got %d bytes for a limit of %d, want %d domains and no server: %s", size, asked, want, r.Summary())
		}
	}
}
