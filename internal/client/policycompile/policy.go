package policycompile

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
	netutils "k8s.io/utils/net"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
)

// PolicyBytes is the memory for the policies of a namespace.
const PolicyBytes = 8 << 20

// Policy is a parsed NetworkPolicy.
type Policy struct {
	pods *selector
	// limits and rules are by direction.
	limits [2]bool
	rules  [2][]*rule
}

// rule allows each of its peers on each of its ports. Without ports, it allows all protocols.
type rule struct {
	anyone bool
	peers  []*peer
	ports  []port
}

// peer is either a group of pods, or all ipBlocks of a rule.
type peer struct {
	// id is equal for equal peers, also in different namespaces.
	id string
	// pods selects within the namespaces, or within one namespace if that selector is nil.
	pods, namespaces *selector
	namespace        string
	// ranges are sorted, and do not touch.
	ranges []span
}

// span is a range of IPv4 addresses.
type span struct{ first, last uint32 }

type selector struct {
	labels.Selector
	// oneOf has labels as "key=value", if each match must have one of them.
	oneOf []string
	// steps is the work for one match.
	steps int
}

// hash returns a name for the parts. Namespaces share sets and chains, so nobody must be able to choose a name.
func hash(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\n")))
	return hex.EncodeToString(sum[:12])
}

// NewPolicy parses a policy. It gives up when the size is above [PolicyBytes].
func NewPolicy(policy *networkingv1.NetworkPolicy) (*Policy, int) {
	in := &parser{namespace: policy.Namespace, size: 64}
	p := &Policy{pods: in.selector(&policy.Spec.PodSelector)}
	add := func(d policytable.Direction, peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort) {
		if p.limits[d] && in.take(80+40*len(ports)) {
			p.rules[d] = append(p.rules[d], &rule{len(peers) == 0, in.peers(peers), parsePorts(ports)})
		}
	}
	p.limits[policytable.Ingress] = slices.Contains(policy.Spec.PolicyTypes, networkingv1.PolicyTypeIngress)
	p.limits[policytable.Egress] = slices.Contains(policy.Spec.PolicyTypes, networkingv1.PolicyTypeEgress)
	for _, r := range policy.Spec.Ingress {
		add(policytable.Ingress, r.From, r.Ports)
	}
	for _, r := range policy.Spec.Egress {
		add(policytable.Egress, r.To, r.Ports)
	}
	return p, in.size
}

type parser struct {
	namespace string
	size      int
}

func (in *parser) take(bytes int) bool {
	in.size += bytes
	return in.size <= PolicyBytes
}

// selector selects nothing if it is invalid. Old API servers have stored such selectors.
func (in *parser) selector(s *metav1.LabelSelector) *selector {
	out := &selector{Selector: labels.Nothing(), steps: 1 + len(s.MatchLabels)}
	for _, e := range s.MatchExpressions {
		out.steps += max(1, len(e.Values))
		in.size += len(e.Key) * len(e.Values)
	}
	if !in.take(128*out.steps + 2*s.Size()) {
		return out
	}
	out.steps += s.Size() / 32 // long keys take longer
	if parsed, err := metav1.LabelSelectorAsSelector(s); err == nil {
		out.Selector = parsed
	}
	requirements, _ := out.Requirements()
	for _, r := range requirements {
		if out.oneOf == nil && (r.Operator() == selection.Equals || r.Operator() == selection.In) {
			for _, value := range r.Values().List() {
				out.oneOf = append(out.oneOf, r.Key()+"="+value)
			}
		}
	}
	return out
}

// text differs for all and for nothing, unlike String.
func (s *selector) text() string { return fmt.Sprint(s.Empty(), " ", s.String()) }

func (in *parser) peers(peers []networkingv1.NetworkPolicyPeer) (out []*peer) {
	var ranges []span
	for _, p := range peers {
		if p.IPBlock != nil {
			ranges = append(ranges, parseBlock(p.IPBlock)...)
		} else if (p.PodSelector != nil || p.NamespaceSelector != nil) && in.take(128) {
			group := &peer{pods: in.selector(cmp.Or(p.PodSelector, &metav1.LabelSelector{})), namespace: in.namespace}
			scope := in.namespace
			if p.NamespaceSelector != nil {
				group.namespaces = in.selector(p.NamespaceSelector)
				scope = group.namespaces.text()
			}
			group.id = hash(scope, group.pods.text())
			out = append(out, group)
		}
	}
	if ranges = merge(ranges); len(ranges) > 0 && in.take(128+8*cap(ranges)) {
		out = append(out, &peer{id: hash(fmt.Sprint(ranges)), ranges: ranges})
	}
	return out
}

func parsePorts(ports []networkingv1.NetworkPolicyPort) []port {
	out := make([]port, len(ports))
	for i, p := range ports {
		out[i] = port{protocol: protocols[ptr.Deref(p.Protocol, "")], last: math.MaxUint16}
		if p.Port != nil {
			out[i].name, out[i].first = p.Port.StrVal, uint16(p.Port.IntVal)
			out[i].last = uint16(ptr.Deref(p.EndPort, p.Port.IntVal))
		}
	}
	return out
}

// parseBlock returns the IPv4 addresses of a block.
func parseBlock(block *networkingv1.IPBlock) (out []span) {
	for _, rest := range parseCIDRs(block.CIDR) {
		for _, hole := range merge(parseCIDRs(block.Except...)) {
			if hole.last < rest.first || hole.first > rest.last {
				continue
			}
			if hole.first > rest.first {
				out = append(out, span{rest.first, hole.first - 1})
			}
			if hole.last >= rest.last {
				return out
			}
			rest.first = hole.last + 1
		}
		out = append(out, rest)
	}
	return out
}

// parseCIDRs accepts leading zeros, as the API server does.
func parseCIDRs(texts ...string) (out []span) {
	for _, text := range texts {
		if _, cidr, err := netutils.ParseCIDRSloppy(text); err == nil && cidr.IP.To4() != nil {
			first := binary.BigEndian.Uint32(cidr.IP.To4())
			out = append(out, span{first, first | ^binary.BigEndian.Uint32(cidr.Mask[len(cidr.Mask)-4:])})
		}
	}
	return out
}

// merge sorts the spans, and joins those that touch.
func merge(spans []span) (out []span) {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	for _, s := range spans {
		if n := len(out) - 1; n >= 0 && uint64(s.first) <= uint64(out[n].last)+1 {
			out[n].last = max(out[n].last, s.last)
		} else {
			out = append(out, s)
		}
	}
	return out
}
