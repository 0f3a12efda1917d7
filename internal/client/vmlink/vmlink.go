// Package vmlink hands the address that a VM keeps from netbridge to nomad-kubelet's agent, in the network namespace of
// the VM's pod.
//
// The pod's device keeps the ordinary address from CNI, and gets the other one only as a text, in its alias. So no kernel
// but the guest's ever has that address, and none resets the guest's connections while it stands still.
package vmlink

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftrule"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
)

const (
	// podDevice is the name that Nomad gives to the pod's end of the veth pair.
	podDevice   = "eth0"
	aliasPrefix = "guest "
	// patience is the limit of [Await]. nomad-kubelet then reports the error, and tries again.
	patience, pollInterval = 10 * time.Second, 20 * time.Millisecond
)

// Granted returns the address that [Grant] has noted on a pod's device, if any.
func Granted(device netlink.Link) (netip.Addr, bool) {
	text, ours := strings.CutPrefix(device.Attrs().Alias, aliasPrefix)
	a, _ := netip.ParseAddr(text)
	return a, ours && vmaddress.Valid(a)
}

// Has reports whether a pod has been granted the address.
func Has(pod *netdial.Namespace, address netip.Addr) (has bool, err error) {
	err = pod.Do(func() error {
		device, err := netlink.LinkByName(podDevice)
		if err == nil {
			granted, ok := Granted(device)
			has = ok && granted == address
		}
		return err
	})
	return has, err
}

// Grant lets the guest of a pod use an address. gateway is the MAC of this client's bridge. All frames of the guest go
// there, because a resumed guest still knows the MAC of its previous client, and has no other neighbour.
func Grant(pod *netdial.Namespace, address netip.Addr, gateway net.HardwareAddr) error {
	toGateway := nftrule.Rule{
		&expr.Immediate{Register: 1, Data: gateway},
		&expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseLLHeader, Len: 6},
	}
	table := nftrule.Table{Family: nftables.TableFamilyBridge, Name: "netbridge-gateway", Chains: []nftrule.Chain{{
		Name: "leaving", Type: nftables.ChainTypeFilter, Hook: nftables.ChainHookPostrouting,
		Priority: nftables.ChainPriorityFilter, Rules: []nftrule.Rule{nftrule.All(nftrule.To(podDevice), toGateway)},
	}}}
	return pod.Do(func() error {
		device, err := netlink.LinkByName(podDevice)
		if err != nil {
			return err
		}
		if err := table.Write(); err != nil {
			return err
		}
		return netlink.LinkSetAlias(device, aliasPrefix+address.String())
	})
}

// Await returns when a pod has been granted the address, and at once for the zero address.
func Await(ctx context.Context, pod *netdial.Namespace, address netip.Addr) error {
	if !address.IsValid() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		if has, err := Has(pod, address); has || err != nil {
			return err
		}
		if !timeutil.Sleep(ctx, pollInterval) {
			return fmt.Errorf("netbridge has not brought address %s to this client yet: check that its controller and "+
				"its agent on this client run, and are of this release", address)
		}
	}
}
