package cnipolicy

import (
	"cmp"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
)

const networkPolicy = "NetworkPolicy"

// kubernetesRules returns the rules of a NetworkPolicy. Cilium enforces them even if policyTypes lacks their direction
// (pkg/k8s/network_policy.go in Cilium).
func kubernetesRules(p *networkingv1.NetworkPolicy) (all []rule) {
	subject := subjectOf(&p.Spec.PodSelector, p.Namespace)
	add := func(egress bool, peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) {
		r := rule{policy: Policy{networkPolicy, p.Namespace, p.Name}, subject: subject, egress: egress}
		if len(peers) == 0 {
			r.matchAll()
		}
		for _, peer := range peers {
			switch {
			case peer.IPBlock != nil:
				r.blocks = append(r.blocks, blockOf(peer.IPBlock.CIDR, peer.IPBlock.Except))
			case peer.NamespaceSelector != nil:
				r.pods = append(r.pods,
					append(selectorOf(peer.PodSelector, ""), selectorOf(peer.NamespaceSelector, ciliumNamespaceLabels)...))
			default:
				r.pods = append(r.pods, subjectOf(peer.PodSelector, p.Namespace))
			}
		}
		for _, p := range ports {
			r.ports = append(r.ports, portOf(string(ptr.Deref(p.Protocol, corev1.ProtocolTCP)),
				ptr.Deref(p.Port, intstr.IntOrString{}), ptr.Deref(p.EndPort, 0)))
		}
		all = append(all, r)
	}
	for _, r := range p.Spec.Ingress {
		add(false, r.From, r.Ports)
	}
	for _, r := range p.Spec.Egress {
		add(true, r.To, r.Ports)
	}
	return all
}

// portOf returns a port or a range. The number 0 means all.
func portOf(protocol string, first intstr.IntOrString, last int32) port {
	switch first = intstr.Parse(cmp.Or(first.String(), "0")); {
	case first.Type == intstr.String:
		return port{protocol: protocol, name: first.StrVal}
	case first.IntVal == 0:
		return port{protocol: protocol, last: lastPort}
	}
	return port{protocol: protocol, first: first.IntVal, last: max(first.IntVal, last)}
}

func blockOf(cidr string, except []string) block {
	b := block{cidr: prefixOf(cidr)}
	for _, text := range except {
		b.except = append(b.except, prefixOf(text))
	}
	return b
}

// prefixOf parses a range or an address. For other text, it returns the zero value, which overlaps nothing.
func prefixOf(text string) netip.Prefix {
	if a, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(a, a.BitLen())
	}
	p, _ := netip.ParsePrefix(text)
	return p.Masked()
}
