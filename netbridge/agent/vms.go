package agent

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/vmlink"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/routes"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/peers"
)

// A VM that keeps its address has a subnet of its own, which is like a block of the client that has last run the VM.

// vmSubnets returns these subnets in order, by client. No record can take addresses from the block of a machine.
func vmSubnets(st peers.State) map[fabric.ID][]netip.Prefix {
	if len(st.VMs) == 0 {
		return nil
	}
	blocks, subnets := map[netip.Prefix]bool{}, map[fabric.ID][]netip.Prefix{}
	for _, n := range append(slices.Collect(maps.Values(st.Peers)), st.Own) {
		for _, block := range n.CIDRs {
			blocks[block] = true
		}
	}
	for _, a := range slices.SortedFunc(maps.Keys(st.VMs), netip.Addr.Compare) {
		if st.Settings.BurstCIDR.Contains(a) && !blocks[netip.PrefixFrom(a, st.Settings.BlockBits).Masked()] {
			id := fabric.ID(fabric.KindNomad + "/" + st.VMs[a].Client)
			subnets[id] = append(subnets[id], vmaddress.Subnet(a))
		}
	}
	return subnets
}

// localVMs returns the addresses that this client has, by allocation.
func (a *Agent) localVMs() map[string]netip.Addr { return ptr.Deref(a.vmAddresses.Load(), nil) }

// findLocalVMs updates the result of localVMs, and returns it.
func (a *Agent) findLocalVMs() map[string]netip.Addr {
	local := map[string]netip.Addr{}
	for _, subnet := range vmSubnets(a.state)[a.id] {
		address := fabric.Gateway(subnet).Next()
		local[a.state.VMs[address].Allocation] = address
	}
	if !maps.Equal(local, a.localVMs()) {
		a.vmAddresses.Store(&local)
		notify(a.policiesChanged, "the addresses of VMs have changed")
	}
	return local
}

// grantVMs gives the addresses of this client to their allocations. Call it when the bridge and the rules have them.
func (a *Agent) grantVMs() error {
	local := a.findLocalVMs()
	if len(local) == 0 || a.problems["bridge"]+a.problems["rules"] != "" {
		return nil
	}
	// Under this lock, the enforcer cannot give an address the policies of its previous pod once more.
	return a.store.Hold(func(entries []ipam.Entry) (errs error) {
		for _, e := range entries {
			if address, ok := local[e.Owner.Container]; ok {
				err := a.grant(e.Owner.Netns, address)
				if err != nil && e.Owner.HasNetns() && !routes.DeviceNotFound(err) { // otherwise, the pod is ending
					errs = errors.Join(errs, fmt.Errorf("give %s to allocation %s: %w", address, e.Owner.Container, err))
				}
			}
		}
		return errs
	})
}

// grant does once what the CNI plugin does for an ordinary address. The guest is connected only afterwards.
func (a *Agent) grant(netns string, address netip.Addr) error {
	pod, err := netdial.Open(netns)
	if err != nil {
		return err
	}
	defer pod.Close()
	if has, err := vmlink.Has(pod, address); has || err != nil {
		return err
	}
	if a.Config.NetworkPolicies {
		err = policytable.Isolate(a.Config.CNI.Bridge, address)
	} else {
		err = policytable.EndConnections(address) // those of an earlier stay have outdated sequence numbers
	}
	if err != nil {
		return err
	}
	return vmlink.Grant(pod, address, a.bridgeMAC())
}
