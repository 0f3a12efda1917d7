package policycompile

import (
	"cmp"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
)

// The client's name server stands in for the cluster's DNS, but a packet has only its address. So this file decides
// which pods may ask it: those whose egress rules allow either of the two.

const dnsPort = 53

// Service is a Service that could be the cluster's DNS.
type Service struct {
	address  netip.Addr
	selector map[string]string
	// ports are the targets of its port 53.
	ports []port
	// standIn is the pod that the Service would have. If it has none, its servers run outside the cluster, or they are
	// down, and the name server answers from its cache.
	standIn *Pod
}

// NewService returns nil for a Service without the port of DNS.
func NewService(service *corev1.Service) (*Service, int) {
	s := &Service{selector: service.Spec.Selector, standIn: &Pod{Namespace: service.Namespace, Name: service.Name}}
	for _, p := range service.Spec.Ports {
		if number := uint16(cmp.Or(p.TargetPort.IntVal, p.Port)); p.Port == dnsPort {
			s.ports = append(s.ports, port{p.TargetPort.StrVal, protocols[p.Protocol], number, number})
			s.standIn.ports = append(s.standIn.ports, port{cmp.Or(p.TargetPort.StrVal, p.Name), protocols[p.Protocol], number, number})
		}
	}
	if s.ports == nil {
		return nil, 0
	}
	slices.SortFunc(s.standIn.ports, byName)
	s.address, _ = netip.ParseAddr(service.Spec.ClusterIP) // an invalid address is in no ipBlock
	if s.standIn.labels = newLabelSet(s.selector); len(s.selector) == 0 {
		s.standIn.labels = newLabelSet(service.Labels)
	}
	return s, 1024 + 5*s.standIn.labels.size()
}

// DNSTarget is one way in which an egress rule can name a DNS server.
type DNSTarget struct {
	// server has no pod if only an ipBlock can name it.
	server   member
	protocol uint8
	port     uint16
}

// DNSTargets returns the servers, their Services and the Service kube-dns, and the pods of these Services. The pods
// are by namespace.
func DNSTargets(servers []netip.Addr, services []*Service, pods map[string][]*Pod) (targets []DNSTarget) {
	for _, address := range servers {
		targets = append(targets, DNSTarget{member{nil, address}, unix.IPPROTO_UDP, dnsPort},
			DNSTarget{member{nil, address}, unix.IPPROTO_TCP, dnsPort})
	}
	for _, s := range services {
		if s.standIn.Namespace == metav1.NamespaceSystem && s.standIn.Name == "kube-dns" ||
			s.address.IsValid() && slices.Contains(servers, s.address) {
			targets = append(targets, s.targets(pods[s.standIn.Namespace])...)
		}
	}
	return targets
}

func (s *Service) targets(pods []*Pod) (targets []DNSTarget) {
	selector := labels.SelectorFromValidatedSet(s.selector)
	pods = slices.DeleteFunc(slices.Clone(pods), func(p *Pod) bool { return selector.Empty() || !selector.Matches(&p.labels) })
	if len(pods) == 0 {
		pods = []*Pod{s.standIn}
	}
	for _, target := range s.ports {
		targets = append(targets, DNSTarget{member{nil, s.address}, target.protocol, dnsPort})
		for _, pod := range pods {
			for _, p := range pod.resolve(target) {
				targets = append(targets, DNSTarget{member{pod, pod.Address}, p.protocol, p.first})
			}
		}
	}
	return targets
}

var resolvesFlags = map[uint8]policytable.Flags{
	unix.IPPROTO_UDP: policytable.ResolvesUDP, unix.IPPROTO_TCP: policytable.ResolvesTCP,
}

// resolves returns the protocols with which egress rules let a pod ask the name server.
func (t *tenant) resolves(rules []*rule) (flags policytable.Flags) {
	for _, target := range t.DNS {
		hasPort := func(wanted port) bool {
			return wanted.protocol == target.protocol && slices.ContainsFunc(target.server.resolve(wanted),
				func(p port) bool { return p.first <= target.port && target.port <= p.last })
		}
		hasServer := func(p *peer) bool {
			return t.hasMember(p, target.server) && (p.pods == nil || t.hasNamespace(p, target.server.Namespace))
		}
		allows := func(r *rule) bool {
			return t.spend(1+len(r.ports)) && (len(r.ports) == 0 || slices.ContainsFunc(r.ports, hasPort)) &&
				(r.anyone || slices.ContainsFunc(r.peers, hasServer))
		}
		if flag := resolvesFlags[target.protocol]; flags&flag == 0 && t.spend(0) && slices.ContainsFunc(rules, allows) {
			flags |= flag
		}
	}
	return flags
}
