package fence

import (
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	nft "github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
)

// tableName is that of all tables.
const tableName = "nomad-kubelet-fence"

// The tags of a packet. netbridge knows the second one.
const unjudged, held = policytable.Held - 1, policytable.Held

var loopback, linkLocal = netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("169.254.0.0/16")

func tables(nameServers []netip.Addr) []nft.Table {
	hook := func(name string, priority nftables.ChainPriority, rules ...nft.Rule) nft.Chain {
		return nft.Chain{
			Name: name, Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookPrerouting, Priority: &priority, Rules: rules,
		}
	}
	const destination = nft.Destination
	pass, hold := nft.All(nft.Tag(0), nft.Accept()), nft.All(nft.Tag(held), nft.Accept())
	judge := []nft.Rule{nft.All(nft.State(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), pass)}
	for _, server := range nameServers {
		for _, protocol := range []byte{unix.IPPROTO_UDP, unix.IPPROTO_TCP} {
			judge = append(judge, nft.All(destination.Is(server), nft.Port(protocol, 53), pass))
		}
	}
	judge = append(judge,
		nft.All(destination.Within(loopback), nft.Drop()),
		nft.All(destination.Local(), hold),
		nft.All(destination.NotUnicast(), nft.Drop()),
		nft.All(destination.Within(linkLocal), hold))
	toJudge := nft.All(nft.Tagged(unjudged), nft.Goto("judge"))
	return []nft.Table{
		{Family: nftables.TableFamilyIPv4, Name: tableName, Chains: []nft.Chain{
			{Name: "judge", Rules: judge},
			hook("arriving", *nftables.ChainPriorityMangle, toJudge),   // has the ports that the client publishes
			hook("translated", policytable.ReleasePriority-5, toJudge), // has the endpoints of Services
			hook("decided", policytable.ReleasePriority+5, nft.All(nft.Tagged(held), nft.Drop())),
		}},
		// br_netfilter calls the table of the family ip from the priority 0.
		{Family: nftables.TableFamilyBridge, Name: tableName, Chains: []nft.Chain{
			hook("arriving", *nftables.ChainPriorityRaw,
				nft.All(nft.FromGroup(group), nft.Frames(unix.ETH_P_IP), nft.Tag(unjudged), nft.Accept()),
				nft.All(nft.FromGroup(group), nft.Frames(unix.ETH_P_ARP), nft.Accept()),
				nft.All(nft.FromGroup(group), nft.Drop())),
		}},
		// A frame for 01:80:c2:00:00:0e or the like passes no hook of the bridge. Its packet comes from the pod's port,
		// and all others from the bridge.
		{Family: nftables.TableFamilyINet, Name: tableName, Chains: []nft.Chain{
			hook("arriving", *nftables.ChainPriorityRaw, nft.All(nft.FromGroup(group), nft.Drop())),
		}},
	}
}

// write replaces the rules, and keeps the chains. While a whole table is replaced, a packet can miss both its old and
// its new hook.
func write(nameServers []netip.Addr) error {
	return nft.Commit(func(c *nftables.Conn) error {
		for _, t := range tables(nameServers) {
			table := c.AddTable(&nftables.Table{Family: t.Family, Name: t.Name})
			for _, ch := range t.Chains {
				chain := c.AddChain(&nftables.Chain{
					Table: table, Name: ch.Name, Type: ch.Type, Hooknum: ch.Hook, Priority: ch.Priority,
				})
				c.FlushChain(chain)
				for _, r := range ch.Rules {
					c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: r})
				}
			}
		}
		return nil
	})
}
