package doctor

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ownnetwork"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

func (d *Doctor) inspectOwnNetwork(ctx context.Context, n node) ownnetwork.Network {
	var known ownnetwork.Servers
	if n.last != nil {
		known = n.last.Servers
	}
	finder := ownnetwork.Finder{
		ConsulAddress: d.Config.Consul.Address, Consul: d.Consul, Nomad: d.Nomad, Kube: d.Kube,
		NameServers: append([]string{d.Config.DNS.ConsulAddress}, d.Config.DNS.Upstream...),
	}
	own, _ := ownnetwork.Read(finder.Find(ctx, known), d.ownDevices(d.Config.Device)...) // inspectHost has reported such an error
	return own
}

// checkOwnNetwork finds the servers and subnets of a Nomad client whose addresses a pod can get. refused are the pods
// that have one.
func checkOwnNetwork(s fabric.Settings, own ownnetwork.Network, peers map[fabric.ID]fabric.Node,
	refused map[netip.Addr]string) report.Check {
	// A range with Kubernetes nodes is a network of machines, which gives no address away twice.
	pools := slices.Clone(s.PodSubnets)
	for id, p := range peers {
		if id.Kind() == fabric.KindK8s && s.Relay.ID == "" {
			pools = slices.DeleteFunc(pools, func(pool netip.Prefix) bool { return pool.Contains(p.Endpoint) })
		}
	}
	var cutOff, shared, pods []string
	for _, a := range slices.SortedFunc(maps.Keys(own.Needed), netip.Addr.Compare) {
		switch text := fmt.Sprintf("%s (%s)", a, own.Needed[a]); {
		case slices.Contains(s.DNS.Servers, a):
		case fabric.Contains(s.Overlay(), a):
			cutOff = append(cutOff, text)
		case fabric.Contains(pools, a):
			shared = append(shared, text)
		}
	}
	for _, subnet := range own.Subnets {
		if slices.ContainsFunc(pools, subnet.Overlaps) {
			shared = append(shared, "the subnet "+subnet.String())
		}
	}
	for _, a := range slices.SortedFunc(maps.Keys(refused), netip.Addr.Compare) {
		pods = append(pods, fmt.Sprintf("%s (%s)", a, refused[a]))
	}
	c := report.Check{
		Where: atFabric, What: "this machine's own network", Result: report.Fail,
		Breaks: "this machine and its pods cannot reach a pod with such an address",
		Remedy: "take these addresses out of the ranges of the cluster's CNI, and out of podSubnets",
	}
	switch {
	case len(cutOff) > 0:
		c.Found, c.Breaks = "the fabric's ranges contain "+strings.Join(cutOff, ", "), "this machine cannot reach them"
		c.Remedy = "set other values for burstCIDR, hostCIDR or clusterCIDRs"
	case len(pods) > 0:
		c.Found = "no route to the pods in podSubnets with " + strings.Join(pods, ", ")
	case len(shared) > 0:
		c.Result, c.Found = report.Warn, "podSubnets overlap with "+strings.Join(shared, ", ")
	default:
		c.Result, c.Found, c.Breaks, c.Remedy = report.OK, "no conflict with pods", "", ""
	}
	return c
}
