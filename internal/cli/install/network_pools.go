package install

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ippools"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// ciliumDefault is the default of Cilium's setting cluster-pool-ipv4-cidr.
const ciliumDefault = "10.0.0.0/8"

// cniPools returns the ranges from which Calico or Cilium gives addresses to pods. What it cannot read is a warning.
func (n *network) cniPools(
	ctx context.Context, s fabric.Settings, nodes []corev1.Node, pods []regularPod,
) []netip.Prefix {
	calico, calicoErr := ippools.Read(ctx, n.kube)
	cilium, ciliumErr := n.ciliumPools(ctx)
	if err := cmp.Or(calicoErr, ciliumErr); err != nil {
		n.Warnings = append(n.Warnings, fmt.Sprintf("The ranges of Calico or Cilium are not known: check that "+
			"podNetwork.fabric.podSubnets has them: %v", err))
	}
	if len(cilium) == 0 {
		return calico.CIDRs
	}
	// The chart passes only this value on to nomad-kubelet.
	if usual := (config.VirtualNode{Network: translate.NetworkNetbridge}).PodRange(); s.BurstCIDR.IsValid() &&
		s.BurstCIDR != usual && n.values.Fabric["burstCIDR"] == nil {
		n.Warnings = append(n.Warnings, fmt.Sprintf("nomad-kubelet compares Cilium's policies with %s: "+
			"set podNetwork.fabric.burstCIDR to %s.", usual, s.BurstCIDR))
	}
	machines, _ := n.readSite(ctx) // checkSettings reports the error
	return append(calico.CIDRs, narrow(cilium, pods, takenRanges(s, n.values.Fabric, nodes, machines))...)
}

// ciliumPools returns the ranges of Cilium's default mode of address management.
func (n *network) ciliumPools(ctx context.Context) (pools []netip.Prefix, err error) {
	sets, err := n.kube.AppsV1().DaemonSets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	for _, set := range sets.Items {
		if set.Spec.Template.Labels["k8s-app"] != "cilium" {
			continue
		}
		var settings map[string]string
		if c, err := n.kube.CoreV1().ConfigMaps(set.Namespace).Get(ctx, "cilium-config", metav1.GetOptions{}); err == nil {
			settings = c.Data
		} else if !apierrors.IsNotFound(err) {
			return nil, err
		}
		if mode := settings["ipam"]; mode != "" && mode != "cluster-pool" {
			continue
		}
		list := cmp.Or(settings["cluster-pool-ipv4-cidr"], ciliumDefault)
		for text := range strings.FieldsSeq(strings.ReplaceAll(list, ",", " ")) {
			if pool, err := netip.ParsePrefix(text); err == nil {
				pools = append(pools, pool.Masked())
			}
		}
	}
	return pools, nil
}

// takenRanges returns the ranges that the pod network will have for other purposes, and the addresses of machines.
func takenRanges(
	s fabric.Settings, values map[string]any, nodes []corev1.Node, machines addressBook,
) (taken []netip.Prefix) {
	s.Complete()
	for key, current := range map[string]netip.Prefix{
		"burstCIDR": s.BurstCIDR, "hostCIDR": s.HostCIDR, "serviceCIDR": s.ServiceCIDR,
	} {
		set, _ := netip.ParsePrefix(fmt.Sprint(values[key])) // planFabric reports an invalid value
		taken = append(taken, cmp.Or(set, current))
	}
	for _, node := range nodes {
		taken = append(taken, netip.PrefixFrom(nodeAddress(node, corev1.NodeInternalIP), 32))
	}
	for a := range machines {
		taken = append(taken, netip.PrefixFrom(a, a.BitLen()))
	}
	return taken
}

// narrow returns, for each pod, the largest part of its pool that overlaps nothing, but no less than a guessed range.
// Cilium's default pool contains the other ranges of most clusters. It counts upwards, so it uses only a part for long.
func narrow(pools []netip.Prefix, pods []regularPod, taken []netip.Prefix) (parts []netip.Prefix) {
	for _, pod := range pods {
		i := slices.IndexFunc(pools, func(p netip.Prefix) bool { return p.Contains(pod.address) })
		if i < 0 || fabric.Contains(parts, pod.address) {
			continue
		}
		part := pools[i]
		for part.Bits() < guessedBits && slices.ContainsFunc(taken, part.Overlaps) {
			part = netip.PrefixFrom(pod.address, part.Bits()+1).Masked()
		}
		parts = append(parts, part)
	}
	return parts
}
