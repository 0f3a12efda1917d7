//go:build linux

package devinit

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/nftlab"
)

func TestFirewall(t *testing.T) {
	netlab.RequireRoot(t)
	ns, nft := netlab.New(t, "container"), nftlab.Debian12.Command(t)
	own, gateway := netip.MustParsePrefix("172.17.0.2/16"), netip.MustParseAddr("172.17.0.1")
	ns.Must(firewall(own, gateway, []devspec.Published{{Entry: 7000}}).Write)
	const want = `table inet container {
		chain outside {
			type filter hook prerouting priority mangle; policy drop;
			iifname != "eth0" accept
			ct state established,related accept
			meta l4proto ipv6-icmp accept
			ip saddr 172.17.0.0/16 ip saddr != 172.17.0.1 drop
			ip daddr 172.17.0.2 tcp dport 7000 accept
		}
		chain inside {
			type filter hook input priority filter; policy accept;
			iifname != "eth0" tcp dport 7000 drop
		}
	}`
	if got := ns.Run(nft + "list ruleset"); !slices.Equal(strings.Fields(got), strings.Fields(want)) {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	nftlab.CheckListings(t, ns)
}
