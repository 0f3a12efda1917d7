// Package fence keeps untrusted pods from the addresses of their Nomad client, and from link-local addresses. It works
// on each Linux bridge, so with and without the pod network.
//
// A pod is fenced if the client's end of its veth pair is in a device group. The device's alias has the pod's name
// servers. So the pod cannot change either, and both end with it.
//
// A table of the family bridge tags the frames from that group. A table of the family ip then looks at their destination,
// before and after NAT, and drops what it has held. In between, netbridge releases what an egress rule allows. The tag
// is the packet's priority. Its mark would not do, because other programs use all bits of that.
package fence

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/hostdns"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fencespec"
)

const (
	// group is the device group of fenced pods.
	group = 0x6e6b
	// podDevice is the name that Nomad gives to the pod's end of the veth pair.
	podDevice = "eth0"
	// mostNameServers is the limit of resolv.conf.
	mostNameServers = 3
)

// Raise fences a pod. Call it from the client's network namespace, before the pod can send. It is idempotent.
func Raise(pod *netdial.Namespace, spec fencespec.Spec) error {
	if err := raise(pod, spec); err != nil {
		return fmt.Errorf("keep the pod from its client: %w", err)
	}
	return nil
}

func raise(pod *netdial.Namespace, spec fencespec.Spec) error {
	var inner netlink.Link
	var addresses []netlink.Addr
	err := pod.Do(func() (err error) {
		if inner, err = netlink.LinkByName(podDevice); err == nil {
			addresses, err = netlink.AddrList(inner, netlink.FAMILY_V4)
		}
		return err
	})
	if err != nil {
		return err
	}
	port, err := bridgePort(inner)
	if pod == nil || err != nil {
		return errors.Join(errors.New("its network is no bridge of the client"), err)
	}
	servers := spec.NameServers
	if len(servers) == 0 {
		servers = hostdns.Servers()
	}
	var alias []string
	for _, s := range servers[:min(len(servers), mostNameServers)] {
		alias = append(alias, s.String())
	}
	isNew := port.Attrs().Group != group
	if err := errors.Join(netlink.LinkSetAlias(port, strings.Join(alias, " ")), netlink.LinkSetGroup(port, group)); err != nil {
		return err
	}
	all, _, err := survey()
	if err != nil {
		return err
	}
	err = write(all)
	for _, a := range addresses {
		if address, ok := netip.AddrFromSlice(a.IP.To4()); ok && isNew { // the connections of its former owner would pass
			err = errors.Join(err, policytable.EndConnections(address))
		}
	}
	return err
}

// bridgePort returns the client's end of a pod's device.
func bridgePort(inner netlink.Link) (netlink.Link, error) {
	port, err := netlink.LinkByIndex(inner.Attrs().ParentIndex)
	if err != nil {
		return nil, err
	}
	if inner.Type() != "veth" || port.Type() != "veth" || port.Attrs().ParentIndex != inner.Attrs().Index {
		return nil, fmt.Errorf("%s is not the end of a veth pair", podDevice)
	}
	if master, err := netlink.LinkByIndex(port.Attrs().MasterIndex); err != nil || master.Type() != "bridge" {
		return nil, fmt.Errorf("%s is not the port of a bridge", port.Attrs().Name)
	}
	return port, nil
}

// survey returns the name servers of all fenced pods, and whether there is such a pod.
func survey() (nameServers []netip.Addr, fenced bool, err error) {
	links, err := netlink.LinkList()
	for tries := 1; errors.Is(err, netlink.ErrDumpInterrupted) && tries < 20; tries++ { // pods come and go
		links, err = netlink.LinkList()
	}
	for _, l := range links {
		if l.Attrs().Group != group {
			continue
		}
		fenced = true
		for text := range strings.FieldsSeq(l.Attrs().Alias) {
			if a, _ := netip.ParseAddr(text); a.Is4() && !a.IsLoopback() {
				nameServers = append(nameServers, a)
			}
		}
	}
	slices.SortFunc(nameServers, netip.Addr.Compare)
	return slices.Compact(nameServers), fenced, err
}
