package controller

import (
	"context"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// silentAfter is the time without a heartbeat after which a node of another cluster no longer holds its addresses.
// That cluster may be the predecessor of this one. An agent writes a heartbeat every five minutes.
const silentAfter = 15 * time.Minute

// clusterMark returns the [registry.PodList.Cluster] of a cluster.
func clusterMark(ctx context.Context, kube kubernetes.Interface) (uint64, error) {
	// The controller may list namespaces, but not get them.
	list, err := kube.CoreV1().Namespaces().List(ctx,
		metav1.ListOptions{FieldSelector: "metadata.name=" + metav1.NamespaceSystem})
	if err != nil {
		return 0, fmt.Errorf("identify the cluster: %w", err)
	}
	sum := fnv.New64a()
	for _, ns := range list.Items {
		sum.Write([]byte(ns.UID))
	}
	return sum.Sum64()>>11 | 1, nil // never 0, and exact in each reader of JSON
}

// splitLists separates the lists that this cluster may change from those of other clusters. A list without a mark is
// of another cluster if its node is in the fabric, but not in this cluster.
func splitLists(all registry.PodLists, cluster uint64, records map[fabric.ID]fabric.Node,
	nodes []*corev1.Node) (own fabric.Pods, others registry.PodLists) {
	ours := map[string]bool{}
	for _, n := range nodes {
		ours[string(n.UID)] = true
	}
	own, others = fabric.Pods{}, registry.PodLists{}
	for id, list := range all {
		if _, member := records[id]; ours[id.Name()] || list.Cluster == cluster || list.Cluster == 0 && !member {
			own[id] = list.Addresses
		} else {
			others[id] = list
		}
	}
	return own, others
}

// settleConflicts removes each address that is in both own and others from one of them. The other cluster keeps it,
// unless its node is silent. The result has the holder of each address that this cluster has lost.
func (p *podPublisher) settleConflicts(ctx context.Context, own fabric.Pods,
	others registry.PodLists) (lost map[netip.Addr]fabric.ID, err error) {
	wanted := map[netip.Addr]bool{}
	for _, addresses := range own {
		for _, a := range addresses {
			wanted[a] = true
		}
	}
	contested := func(a netip.Addr) bool { return wanted[a] }
	lost = map[netip.Addr]fabric.ID{}
	var records map[fabric.ID]registry.Record
	for id, list := range others {
		if !slices.ContainsFunc(list.Addresses, contested) {
			continue
		}
		if records == nil {
			if records, err = p.registry.Records(ctx); err != nil {
				return nil, err
			}
		}
		if record, member := records[id]; !member || !record.LastSeen.IsZero() && time.Since(record.LastSeen) > silentAfter {
			list.Addresses = slices.DeleteFunc(slices.Clone(list.Addresses), contested)
			others[id] = list
		}
		for _, a := range list.Addresses {
			if contested(a) {
				lost[a] = id
			}
		}
	}
	for id := range own {
		own[id] = slices.DeleteFunc(own[id], func(a netip.Addr) bool { return lost[a] != "" })
	}
	return lost, nil
}
