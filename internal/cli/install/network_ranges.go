package install

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// guessedBits is the size of a guessed range. Kubernetes does not publish the range of its pods, and most installers
// use a /16.
const guessedBits = 16

// regularPod is a pod with its own address on a regular node.
type regularPod struct {
	name    string
	address netip.Addr
	// inNodeRange is true if the address is in spec.podCIDRs of its Node.
	inNodeRange bool
}

func (n *network) regularPods(ctx context.Context, nodes []corev1.Node) (pods []regularPod, err error) {
	list, err := n.kube.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "status.phase=Running"})
	if err != nil {
		return nil, err
	}
	ranges := map[string]netip.Prefix{}
	for _, node := range nodes {
		ranges[node.Name] = firstIPv4(node.Spec.PodCIDRs)
	}
	for _, pod := range list.Items {
		own, regular := ranges[pod.Spec.NodeName]
		for _, ip := range pod.Status.PodIPs {
			if a, _ := netip.ParseAddr(ip.IP); a.Is4() && regular && !pod.Spec.HostNetwork {
				pods = append(pods, regularPod{pod.Namespace + "/" + pod.Name, a, own.Contains(a)})
			}
		}
	}
	return pods, nil
}

// detectRanges adds the ranges of the cluster's pods to the settings. They are clusterCIDRs if the CNI uses
// spec.podCIDRs, and otherwise podSubnets. pools are the ranges that the CNI is known to use.
func detectRanges(s *fabric.Settings, nodes []corev1.Node, pods []regularPod, pools []netip.Prefix) {
	if len(s.PodSubnets) == 0 && !slices.ContainsFunc(pods, func(p regularPod) bool { return !p.inNodeRange }) {
		for _, node := range nodes {
			if own := firstIPv4(node.Spec.PodCIDRs); own.IsValid() && !slices.ContainsFunc(s.ClusterCIDRs, own.Overlaps) {
				s.ClusterCIDRs = append(s.ClusterCIDRs, netip.PrefixFrom(own.Addr(), min(guessedBits, own.Bits())).Masked())
			}
		}
		return
	}
	for _, pod := range pods {
		if fabric.Contains(s.PodSubnets, pod.address) {
			continue
		}
		bits := guessedBits
		if i := slices.IndexFunc(pools, func(p netip.Prefix) bool { return p.Contains(pod.address) }); i >= 0 {
			bits = pools[i].Bits()
		}
		subnet := netip.PrefixFrom(pod.address, bits).Masked()
		for !subnet.IsSingleIP() && (subnet.Overlaps(s.ServiceCIDR) || slices.ContainsFunc(s.PodSubnets, subnet.Overlaps)) {
			subnet = netip.PrefixFrom(pod.address, subnet.Bits()+1).Masked()
		}
		s.PodSubnets = append(s.PodSubnets, subnet)
	}
}

// checkRanges returns an error if the pod network would lack a route to a pod on a regular node.
func checkRanges(s fabric.Settings, nodes []corev1.Node, pods []regularPod) error {
	for _, node := range nodes {
		own := firstIPv4(node.Spec.PodCIDRs)
		if own.IsValid() && len(s.PodSubnets) == 0 && !slices.ContainsFunc(s.ClusterCIDRs, own.Overlaps) {
			return fmt.Errorf("clusterCIDRs: add the range of node %s, %s", node.Name, own)
		}
	}
	for _, p := range pods {
		if !fabric.Contains(s.PodSubnets, p.address) && !(p.inNodeRange && fabric.Contains(s.ClusterCIDRs, p.address)) {
			return fmt.Errorf("podSubnets: add a range that contains %s, the address of pod %s", p.address, p.name)
		}
	}
	if len(s.ClusterCIDRs)+len(s.PodSubnets) == 0 {
		return errors.New("podSubnets: no node has a range, and no pod has an address: set the range of the pods")
	}
	return nil
}

// checkBlocks returns an error if a client would get no addresses for its pods. burstCIDR cannot grow later.
func checkBlocks(s fabric.Settings, clients int) error {
	if clients <= s.Blocks() {
		return nil
	}
	return fmt.Errorf("podNetwork.fabric.burstCIDR: %s has addresses for %d clients, and the pools have %d: "+
		"set a larger range, or a higher blockBits", s.BurstCIDR, s.Blocks(), clients)
}
