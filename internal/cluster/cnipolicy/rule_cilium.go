package cnipolicy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"
)

// ciliumPolicy has the rules of a CiliumNetworkPolicy or a CiliumClusterwideNetworkPolicy (pkg/policy/api in Cilium).
type ciliumPolicy struct {
	Kind     string
	Metadata struct{ Name, Namespace string }
	Spec     ciliumSpec
	Specs    []ciliumSpec
}

type ciliumSpec struct {
	ciliumRule
	Ingress, IngressDeny, Egress, EgressDeny []ciliumTraffic
	EnableDefaultDeny                        struct{ Ingress, Egress *bool }
}

// ciliumTraffic has the fields of both directions.
type ciliumTraffic struct {
	FromEndpoints, ToEndpoints                 []metav1.LabelSelector
	FromEntities, ToEntities, FromCIDR, ToCIDR []string
	FromCIDRSet, ToCIDRSet                     []struct {
		CIDR   string
		Except []string
	}
	ToServices []struct {
		K8sService         *struct{ ServiceName, Namespace string }
		K8sServiceSelector *struct {
			Selector  metav1.LabelSelector
			Namespace string
		}
	}
	// These peers are no pods.
	FromNodes, ToNodes, FromGroups, ToGroups, ToFQDNs []struct{}

	ToPorts []struct {
		Ports []struct {
			Port     intstr.IntOrString
			EndPort  int32
			Protocol string
		}
	}
	ICMPs []struct {
		Fields []struct {
			Family string
			Type   any // a name, or a number of any size
		}
	}
}

// rules returns the rules for pods, and none of those for nodes.
func (p *ciliumPolicy) rules() (all []rule) {
	for _, spec := range append([]ciliumSpec{p.Spec}, p.Specs...) {
		if spec.EndpointSelector == nil {
			continue
		}
		subject := subjectOf(spec.EndpointSelector, p.Metadata.Namespace)
		add := func(list []ciliumTraffic, r rule, closes *bool) {
			r.policy = Policy{p.Kind, p.Metadata.Namespace, p.Metadata.Name}
			r.subject, r.open = subject, !ptr.Deref(closes, true)
			for i := range list {
				all = append(all, list[i].complete(r))
			}
		}
		add(spec.Ingress, rule{}, spec.EnableDefaultDeny.Ingress)
		add(spec.IngressDeny, rule{deny: true}, spec.EnableDefaultDeny.Ingress)
		add(spec.Egress, rule{egress: true}, spec.EnableDefaultDeny.Egress)
		add(spec.EgressDeny, rule{egress: true, deny: true}, spec.EnableDefaultDeny.Egress)
	}
	return all
}

// complete returns r with the peers and the ports.
func (t *ciliumTraffic) complete(r rule) rule {
	for _, s := range slices.Concat(t.FromEndpoints, t.ToEndpoints) {
		r.pods = append(r.pods, peerOf(&s, r.policy.Namespace))
	}
	for _, entity := range slices.Concat(t.FromEntities, t.ToEntities) {
		switch entity {
		case "all":
			r.matchAll()
		case "cluster", "cluster-mesh":
			r.pods = append(r.pods, nil)
		case "world", "world-ipv4":
			r.blocks = append(r.blocks, block{cidr: anywhere})
		}
	}
	for _, cidr := range slices.Concat(t.FromCIDR, t.ToCIDR) {
		r.blocks = append(r.blocks, blockOf(cidr, nil))
	}
	for _, set := range slices.Concat(t.FromCIDRSet, t.ToCIDRSet) {
		r.blocks = append(r.blocks, blockOf(set.CIDR, set.Except))
	}
	for _, to := range t.ToServices {
		if s := to.K8sServiceSelector; s != nil {
			r.services = append(r.services, serviceSelector{namespace: s.Namespace, labels: selectorOf(&s.Selector, "")})
		} else if s := to.K8sService; s != nil && s.ServiceName != "" {
			r.services = append(r.services, serviceSelector{namespace: s.Namespace, name: s.ServiceName})
		}
	}
	if r.ports = t.ports(); len(r.ports) > 0 && !t.hasPeers() {
		r.matchAll()
	}
	return r
}

// hasPeers reports whether a field for peers is set. An empty list selects nothing.
func (t *ciliumTraffic) hasPeers() bool {
	return t.FromEndpoints != nil || t.ToEndpoints != nil || t.FromEntities != nil || t.ToEntities != nil ||
		t.FromCIDR != nil || t.ToCIDR != nil || t.FromCIDRSet != nil || t.ToCIDRSet != nil || t.ToServices != nil ||
		t.FromNodes != nil || t.ToNodes != nil || t.FromGroups != nil || t.ToGroups != nil || t.ToFQDNs != nil
}

func (t *ciliumTraffic) ports() (all []port) {
	for _, to := range t.ToPorts {
		for _, p := range to.Ports {
			protocols := []string{p.Protocol}
			if p.Protocol == "" || p.Protocol == "ANY" {
				protocols = []string{"TCP", "UDP", "SCTP"}
			}
			for _, protocol := range protocols {
				all = append(all, portOf(protocol, p.Port, p.EndPort))
			}
		}
	}
	for _, icmp := range t.ICMPs {
		for _, f := range icmp.Fields {
			all = append(all, port{protocol: fmt.Sprintf("ICMP %s %v", cmp.Or(f.Family, "IPv4"), f.Type)})
		}
	}
	return all
}

// peerOf returns the selector of a peer. It is for the policy's namespace, unless it selects namespaces itself.
func peerOf(s *metav1.LabelSelector, namespace string) selector {
	all := selectorOf(s, "")
	if namespace == "" || slices.ContainsFunc(all, func(r metav1.LabelSelectorRequirement) bool {
		return r.Key == ciliumNamespace || strings.HasPrefix(r.Key, ciliumNamespaceLabels) ||
			strings.HasPrefix(r.Key, "reserved:")
	}) {
		return all
	}
	return append(all, equals(ciliumNamespace, namespace))
}
