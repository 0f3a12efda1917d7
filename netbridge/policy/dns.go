package policy

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

// The client's name server stands in for the cluster's DNS, but the engine sees only its address. So this file decides
// which pods may ask it: those whose egress rules allow either of the two.

const dnsPort = 53

// watchServices caches the Services, to find the cluster's DNS. The result reports whether the wait for them is over.
// The role of an earlier release may not read them, which must not keep the policies from being enforced.
func (e *Enforcer) watchServices(ctx context.Context) cache.InformerSynced {
	informer := informers.NewSharedInformerFactory(e.Kube, 0).Core().V1().Services().Informer()
	var forbidden atomic.Bool
	// Ignore the errors. These calls can fail only on a running informer.
	_ = informer.SetWatchErrorHandlerWithContext(func(ctx context.Context, r *cache.Reflector, err error) {
		if !apierrors.IsForbidden(err) {
			cache.DefaultWatchErrorHandler(ctx, r, err)
		} else if !forbidden.Swap(true) {
			e.Log.Warn("watching Services is forbidden, so sandboxes and VMs whose policy selects the cluster's DNS pods "+
				"cannot use this name server: run nomad-kubelet nomad-setup --apply", "error", err)
		}
	})
	_ = informer.SetTransform(func(x any) (any, error) {
		if s, ok := x.(*corev1.Service); ok {
			s.Annotations, s.ManagedFields, s.Status = nil, nil, corev1.ServiceStatus{}
			s.Spec = corev1.ServiceSpec{ClusterIP: s.Spec.ClusterIP, Selector: s.Spec.Selector, Ports: s.Spec.Ports}
		}
		return x, nil
	})
	_ = informer.AddIndexers(cache.Indexers{
		byAddress: func(x any) ([]string, error) { return []string{x.(*corev1.Service).Spec.ClusterIP}, nil },
	})
	e.services = informer.GetIndexer()
	go informer.RunWithContext(ctx)
	return func() bool { return informer.HasSynced() || forbidden.Load() }
}

// dnsTarget is one way in which an egress rule can name a DNS server.
type dnsTarget struct {
	protocol corev1.Protocol
	port     int32
	address  netip.Addr  // not valid if it is unknown
	pod      *corev1.Pod // nil if only an ipBlock can name it
}

// dnsTargets returns the name server and the cluster's DNS. That is the Service kube-dns, and the servers of the fabric
// with their Services.
func (e *Enforcer) dnsTargets() (targets []dnsTarget) {
	var servers []netip.Addr
	if e.ClusterDNS != nil {
		servers = e.ClusterDNS()
	}
	for _, address := range append([]netip.Addr{e.NameServer}, servers...) {
		targets = append(targets, dnsTarget{corev1.ProtocolUDP, dnsPort, address, nil},
			dnsTarget{corev1.ProtocolTCP, dnsPort, address, nil})
	}
	services := map[any]bool{}
	if x, exists, _ := e.services.GetByKey(metav1.NamespaceSystem + "/kube-dns"); exists { // a cache does not fail
		services[x] = true
	}
	for _, address := range servers {
		found, _ := e.services.ByIndex(byAddress, address.String())
		for _, x := range found {
			services[x] = true
		}
	}
	for x := range services {
		targets = append(targets, e.targetsOf(x.(*corev1.Service))...)
	}
	return targets
}

// targetsOf returns the address and the pods of a DNS Service.
func (e *Enforcer) targetsOf(s *corev1.Service) (targets []dnsTarget) {
	var pods []*corev1.Pod
	if len(s.Spec.Selector) > 0 {
		pods, _ = corelisters.NewPodLister(e.pods).Pods(s.Namespace).List(labels.SelectorFromSet(s.Spec.Selector))
	}
	if len(pods) == 0 {
		pods = []*corev1.Pod{standIn(s)}
	}
	clusterIP, _ := netip.ParseAddr(s.Spec.ClusterIP) // an invalid address is in no ipBlock
	for _, port := range s.Spec.Ports {
		if port.Port != dnsPort {
			continue
		}
		targets = append(targets, dnsTarget{port.Protocol, dnsPort, clusterIP, nil})
		for _, pod := range pods {
			address, _ := netip.ParseAddr(pod.Status.PodIP)
			if number := portNumber(port.TargetPort, port.Protocol, pod); number != 0 {
				targets = append(targets, dnsTarget{port.Protocol, number, address, pod})
			}
		}
	}
	return targets
}

// standIn returns the pod that a Service without pods would have. Its servers run outside the cluster, or they are
// down, and the name server answers from its cache.
func standIn(s *corev1.Service) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: s.Namespace, Labels: s.Spec.Selector}}
	if len(pod.Labels) == 0 {
		pod.Labels = s.Labels
	}
	var ports []corev1.ContainerPort
	for _, p := range s.Spec.Ports {
		ports = append(ports, corev1.ContainerPort{
			Name: cmp.Or(p.TargetPort.StrVal, p.Name), ContainerPort: cmp.Or(p.TargetPort.IntVal, p.Port), Protocol: p.Protocol,
		})
	}
	pod.Spec.Containers = []corev1.Container{{Ports: ports}}
	return pod
}

// portNumber returns the number of a port, or 0 if the pod has none of that name. pod may be nil.
func portNumber(port intstr.IntOrString, protocol corev1.Protocol, pod *corev1.Pod) int32 {
	if port.Type == intstr.String && pod != nil {
		for _, c := range pod.Spec.Containers {
			for _, p := range c.Ports {
				if p.Name == port.StrVal && p.Protocol == protocol {
					return p.ContainerPort
				}
			}
		}
	}
	return port.IntVal
}

// resolves returns the protocols with which a pod may ask the name server, given the policies that select it.
func (e *Enforcer) resolves(policies []*networkingv1.NetworkPolicy, targets []dnsTarget) (access policyrules.Access) {
	flags := map[corev1.Protocol]policyrules.Access{
		corev1.ProtocolUDP: policyrules.ResolvesUDP, corev1.ProtocolTCP: policyrules.ResolvesTCP,
	}
	limited := false
	for _, p := range policies {
		if !slices.Contains(p.Spec.PolicyTypes, networkingv1.PolicyTypeEgress) {
			continue
		}
		limited = true
		for _, rule := range p.Spec.Egress {
			for _, t := range targets {
				isTarget := func(peer networkingv1.NetworkPolicyPeer) bool { return e.isPeer(t, peer, p.Namespace) }
				if access&flags[t.protocol] == 0 && (len(rule.Ports) == 0 || slices.ContainsFunc(rule.Ports, t.hasPort)) &&
					(len(rule.To) == 0 || slices.ContainsFunc(rule.To, isTarget)) {
					access |= flags[t.protocol]
				}
			}
		}
	}
	if !limited {
		return policyrules.ResolvesUDP | policyrules.ResolvesTCP
	}
	return access
}

func (t dnsTarget) hasPort(p networkingv1.NetworkPolicyPort) bool {
	if ptr.Deref(p.Protocol, corev1.ProtocolTCP) != t.protocol {
		return false
	} else if p.Port == nil {
		return true
	}
	first := portNumber(*p.Port, t.protocol, t.pod)
	return first <= t.port && t.port <= ptr.Deref(p.EndPort, first)
}

// isPeer reports whether a peer of a policy in the given namespace includes the target.
func (e *Enforcer) isPeer(t dnsTarget, peer networkingv1.NetworkPolicyPeer, namespace string) bool {
	if block := peer.IPBlock; block != nil {
		contains := func(cidr string) bool {
			prefix, err := netip.ParsePrefix(cidr)
			return err == nil && prefix.Contains(t.address)
		}
		return contains(block.CIDR) && !slices.ContainsFunc(block.Except, contains)
	}
	matches := func(s *metav1.LabelSelector, set labels.Set) bool {
		selector, err := metav1.LabelSelectorAsSelector(s)
		return err == nil && selector.Matches(set)
	}
	if t.pod == nil || peer.PodSelector != nil && !matches(peer.PodSelector, t.pod.Labels) {
		return false
	} else if peer.NamespaceSelector == nil {
		return t.pod.Namespace == namespace
	}
	own, err := e.namespaces.Get(t.pod.Namespace)
	return err == nil && matches(peer.NamespaceSelector, own.Labels)
}
