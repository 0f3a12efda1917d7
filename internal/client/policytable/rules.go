package policytable

import (
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
)

// The chains that do not depend on the policies.
const (
	forwarded, delivered, checkClient = "forwarded", "delivered", "check_client"
	sent, releasing, checkHeld        = "sent", "releasing", "check_held"
)

// Package fence gives the tag Held to the packets of untrusted pods that it would drop. The chain with ReleasePriority,
// in the hook prerouting after NAT, can take it off.
const Held, ReleasePriority = 0x6e6b0002, -85

type hook struct {
	at       *nftables.ChainHook
	priority nftables.ChainPriority
}

var hooks = map[string]hook{
	forwarded: {at: nftables.ChainHookForward}, delivered: {at: nftables.ChainHookInput},
	// In the hook output, a packet for a Service or a host port still has the device of its first route.
	sent:      {at: nftables.ChainHookPostrouting},
	releasing: {nftables.ChainHookPrerouting, ReleasePriority},
}

// check is the chain that returns if the local pod's policies allow the packet, and drops it otherwise.
func (d Direction) check() string { return "check_" + d.String() }

func (d Direction) pods() SetName { return pods.Name(d.String()) }

func (d Direction) fields() (local, peer nftrule.Field) {
	if d == Ingress {
		return nftrule.Destination, nftrule.Source
	}
	return nftrule.Source, nftrule.Destination
}

// comment ends each chain. Raise the version when a chain in this file changes, so that the agent rewrites it.
func comment(bridge string) string { return "version 1, " + bridge }

// fixedChains returns the rules that lead to the program.
//
// The CNI plugin of release 225e771f replaces the two base chains with rules for a queue, unless it can decode them,
// and finds 7 and 11 rules. The agents of earlier releases also count those of the first. So new rules get new chains.
func fixedChains(bridge string) map[string][]nftrule.Rule {
	const source, destination = nftrule.Source, nftrule.Destination
	all, accept, drop := nftrule.All, nftrule.Accept(), nftrule.Drop()
	established := all(nftrule.State(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), accept)
	chains := map[string][]nftrule.Rule{forwarded: {established}}
	var checks []nftrule.Rule
	for d, onBridge := range []nftrule.Rule{Ingress: nftrule.To(bridge), Egress: nftrule.From(bridge)} {
		d := Direction(d)
		local, _ := d.fields()
		notOpen := all(onBridge, local.NotIn(Open.set()))
		chains[forwarded] = append(chains[forwarded],
			all(notOpen, local.NotIn(Checked.set()), drop),
			all(notOpen, nftrule.State(expr.CtStateBitINVALID|expr.CtStateBitUNTRACKED), drop))
		checks = append(checks, all(notOpen, nftrule.Jump(d.check())))
		chains[d.check()] = []nftrule.Rule{all(local.Load(1), verdictOf(d.pods())), drop}
	}
	chains[forwarded] = append(chains[forwarded], checks...)
	resolves := func(flag Flags, protocol byte) nftrule.Rule {
		return all(source.In(flag.set()), destination.In(NameServer.set()), nftrule.Port(protocol, 53), accept)
	}
	chains[delivered] = []nftrule.Rule{
		all(nftrule.NotFrom(bridge), accept),
		established,
		all(source.In(Exempt.set()), accept),
		all(source.In(Open.set()), accept),
		resolves(ResolvesUDP, unix.IPPROTO_UDP),
		resolves(ResolvesTCP, unix.IPPROTO_TCP),
		all(source.NotIn(Checked.set()), drop),
		// Just after an upgrade, the agent has not yet looked up the running pods.
		all(source.NotIn(Confined.set()), accept),
		// A policy for all but the private ranges would allow loopback addresses, broadcasts and multicasts.
		all(destination.Within(netip.MustParsePrefix("127.0.0.0/8")), drop),
		all(nftrule.State(expr.CtStateBitNEW), destination.Local(), nftrule.Jump(checkClient)),
		drop,
	}
	chains[checkClient] = []nftrule.Rule{nftrule.Jump(Egress.check()), accept}
	// Each Nomad job can have the client's network. Probes, hooks and port-forward begin inside the pod's.
	asksDNS := func(protocol byte) nftrule.Rule {
		return all(destination.In(ServesDNS.set()), nftrule.OriginalPort(protocol, 53), accept)
	}
	chains[sent] = []nftrule.Rule{
		established,
		all(nftrule.FromAnyDevice(), accept),
		all(nftrule.NotTo(bridge), accept),
		all(destination.In(Open.set()), accept),
		all(destination.NotIn(Checked.set()), drop),
		asksDNS(unix.IPPROTO_UDP),
		asksDNS(unix.IPPROTO_TCP),
		nftrule.Jump(Ingress.check()),
	}
	chains[releasing] = []nftrule.Rule{all(nftrule.Tagged(Held), source.In(LimitsEgress.set()), nftrule.Jump(checkHeld))}
	chains[checkHeld] = []nftrule.Rule{nftrule.Jump(Egress.check()), nftrule.Tag(0)}
	return chains
}

func verdictOf(set SetName) nftrule.Rule {
	return nftrule.Rule{&expr.Lookup{SourceRegister: 1, SetName: string(set), IsDestRegSet: true}}
}

// rules allow a packet with "return". Maps enter a chain with "goto", so that leaves [Direction.check], too.
func (c Chain) rules() (rules []nftrule.Rule) {
	_, peer := c.Direction.fields()
	for _, r := range c.Rules {
		rule := nftrule.Return()
		if r.Client {
			rule = nftrule.All(peer.Local(), rule)
		}
		switch r.Set.kind() {
		case Peers, Ranges:
			rule = nftrule.All(peer.In(string(r.Set)), rule)
		case Endpoints:
			rule = nftrule.All(peer.Load(1), nftrule.Rule{&expr.Meta{Register: unix.NFT_REG32_01, Key: expr.MetaKeyL4PROTO}},
				nftrule.LoadPort(unix.NFT_REG32_02), nftrule.Rule{&expr.Lookup{SourceRegister: 1, SetName: string(r.Set)}}, rule)
		case Ports:
			rule = nftrule.All(nftrule.Protocol(r.Protocol), nftrule.LoadPort(1), verdictOf(r.Set))
		}
		rules = append(rules, rule)
	}
	return append(rules, nftrule.Drop())
}
