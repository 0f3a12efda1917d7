package vmnet

import (
	"net"
	"net/netip"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/vishvananda/netlink"
)

// Whatever a guest sends, a reply is valid, is not much larger, and has no address but the pod's.
func FuzzDHCP(f *testing.F) {
	up := &uplink{
		link:    &netlink.Dummy{LinkAttrs: netlink.LinkAttrs{MTU: 1500}},
		address: netip.MustParsePrefix("192.0.2.5/24"), gateway: netip.MustParseAddr("198.51.100.1"),
	}
	for kind := dhcpv4.MessageTypeDiscover; kind <= dhcpv4.MessageTypeInform; kind++ {
		for _, option := range []dhcpv4.Option{
			dhcpv4.OptRequestedIPAddress(net.IPv4(192, 0, 2, 6)), dhcpv4.OptServerIdentifier(self.AsSlice()),
			dhcpv4.OptClientIdentifier(make([]byte, 600)), dhcpv4.OptRelayAgentInfo(dhcpv4.OptHostName("a")),
		} {
			m, err := dhcpv4.New(dhcpv4.WithMessageType(kind), dhcpv4.WithOption(option))
			if err != nil {
				f.Fatal(err)
			}
			f.Add(m.ToBytes())
		}
	}
	f.Fuzz(func(t *testing.T, packet []byte) {
		m, err := dhcpv4.FromBytes(packet)
		if err != nil {
			return
		}
		r, err := reply(m, up, []net.IP{net.IPv4(192, 0, 2, 53)}, []string{"cluster.local"})
		if err != nil || r == nil {
			return
		}
		sent := r.ToBytes()
		if r, err = dhcpv4.FromBytes(sent); err != nil || len(sent) > len(packet)+300 {
			t.Fatalf("got a reply of %d bytes for %d bytes, and error %v", len(sent), len(packet), err)
		}
		if !r.YourIPAddr.IsUnspecified() && !same(r.YourIPAddr, up.address.Addr()) {
			t.Errorf("the guest gets address %s", r.YourIPAddr)
		}
	})
}
