package cnipolicy

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// rule is an ingress or egress rule of any kind of policy that Cilium enforces.
type rule struct {
	policy       Policy
	subject      selector
	egress, deny bool
	// open is true if the policy lets the traffic pass that none of its rules matches.
	open bool
	// ports is empty for all traffic.
	ports []port
	// At home, only pods and services can match a pod. On Nomad, only blocks can.
	pods     []selector
	services []serviceSelector
	blocks   []block
}

// port is a named port, or a range of numbers.
type port struct {
	protocol, name string
	first, last    int32
}

// serviceSelector selects Services. An empty namespace or name selects all.
type serviceSelector struct {
	namespace, name string
	labels          selector
}

type block struct {
	cidr   netip.Prefix
	except []netip.Prefix
}

var anywhere = netip.MustParsePrefix("0.0.0.0/0")

// matchAll makes the rule match all pods and addresses.
func (r *rule) matchAll() {
	r.pods, r.blocks = append(r.pods, nil), append(r.blocks, block{cidr: anywhere})
}

// selects reports whether the rule matches a pod on a regular node.
func (r *rule) selects(p *peer) bool {
	return slices.ContainsFunc(r.pods, func(s selector) bool { return s.mayMatch(p.labels) }) ||
		slices.ContainsFunc(r.services, func(s serviceSelector) bool { return slices.ContainsFunc(p.services, s.matches) })
}

func (s serviceSelector) matches(service metav1.ObjectMeta) bool {
	return (s.namespace == "" || s.namespace == service.Namespace) && (s.name == "" || s.name == service.Name) &&
		s.labels.mayMatch(service.Labels)
}

// share reports whether the rule matches some addresses of a range, and whether it matches all.
func (r *rule) share(p netip.Prefix) (some, all bool) { return shareOf(r.blocks, p) }

// shareOf passes on to each half of the range only what overlaps the range. So its work is linear in the blocks.
func shareOf(blocks []block, p netip.Prefix) (some, all bool) {
	within := func(outer netip.Prefix) bool { return outer.Bits() <= p.Bits() && outer.Contains(p.Addr()) }
	var partly []block
	for _, b := range blocks {
		if !b.cidr.Overlaps(p) {
			continue
		}
		b.except = slices.DeleteFunc(slices.Clone(b.except), func(e netip.Prefix) bool { return !e.Overlaps(p) })
		if within(b.cidr) && len(b.except) == 0 {
			return true, true
		}
		if !slices.ContainsFunc(b.except, within) {
			partly = append(partly, b)
		}
	}
	if len(partly) == 0 {
		return false, false
	}
	upper := p.Addr().As4()
	upper[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
	some, all = shareOf(partly, netip.PrefixFrom(p.Addr(), p.Bits()+1))
	if some && !all {
		return true, false
	}
	someAbove, allAbove := shareOf(partly, netip.PrefixFrom(netip.AddrFrom4(upper), p.Bits()+1))
	return some || someAbove, all && allAbove
}

// portsFor returns the ports of the rule's traffic with a pod. In an egress rule, names mean the pod's ports.
func (r *rule) portsFor(pod *corev1.Pod) (all []port) {
	if len(r.ports) == 0 {
		return []port{{}} // only a rule without ports has it
	}
	for _, p := range r.ports {
		if !r.egress || p.name == "" {
			all = append(all, p)
			continue
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			for _, own := range c.Ports {
				if own.Name == p.name && string(own.Protocol) == p.protocol {
					all = append(all, port{protocol: p.protocol, first: own.ContainerPort, last: own.ContainerPort})
				}
			}
		}
	}
	return all
}

// has reports whether the rule applies to a result of portsFor. So a name in an egress rule never does: Cilium knows
// no named ports of an address.
func (r *rule) has(want port) bool {
	return len(r.ports) == 0 || slices.ContainsFunc(r.ports, func(p port) bool {
		every := p.first == 0 && p.last == lastPort
		return p.protocol == want.protocol && (every || p.name == want.name && p.first <= want.first && want.last <= p.last)
	})
}

const lastPort = 65535
