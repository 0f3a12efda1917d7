package vmnet

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/sourcefilter"
)

// sandboxDevice is the name of the device in the network namespace of a gVisor sandbox.
const sandboxDevice = "eth0"

// ConnectSandbox gives the pod's address to a gVisor sandbox, as [Connect] does for a VM. A veth pair takes the place
// of the tap. The arguments are the paths of the two network namespaces. The caller must be in the client's.
//
// The pod's previous sandbox loses its device.
func ConnectSandbox(podPath, sandboxPath string) error {
	pod, err := netdial.Open(podPath)
	if err != nil {
		return err
	}
	defer pod.Close()
	sandbox, err := netdial.Open(sandboxPath)
	if err != nil {
		return err
	}
	defer sandbox.Close()
	up, mac, err := handOver(pod)
	if err != nil {
		return err
	}
	err = pod.Do(func() error {
		if err := makeVeth(sandboxPath, mac, up.link.Attrs().MTU); err != nil {
			return fmt.Errorf("create %s (kernel module veth): %w", tapName, err)
		}
		return Connect(mac)
	})
	if err != nil {
		return err
	}
	return sandbox.Do(func() error { return configure(up) })
}

// handOver chooses the MAC of a pod's own kernel, and lets it pass the filter for source addresses.
func handOver(pod *netdial.Namespace) (up *uplink, mac net.HardwareAddr, err error) {
	if err := pod.Do(func() (err error) { up, err = findUplink(); return err }); err != nil {
		return nil, nil, err
	}
	// All kernels of a pod have the same MAC, so that the neighbours need not learn a new one after a restart.
	sum := sha256.Sum256(slices.Concat(up.link.Attrs().HardwareAddr, up.address.Addr().AsSlice()))
	mac = append(net.HardwareAddr{0x02}, sum[:5]...)
	return up, mac, sourcefilter.ChangeMAC(pod, mac)
}

// makeVeth replaces the tap by a veth pair. The other end has the given MAC, and is in the namespace at path.
func makeVeth(path string, mac net.HardwareAddr, mtu int) error {
	old, err := find(tapName)
	if old != nil {
		err = netlink.LinkDel(old)
	}
	if err != nil && !errors.Is(err, unix.ENODEV) { // the kernel deletes the pair soon after its sandbox has ended
		return err
	}
	namespace, err := os.Open(path)
	if err != nil {
		return err
	}
	defer namespace.Close()
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU = tapName, mtu
	veth := netlink.NewVeth(attrs)
	veth.PeerName, veth.PeerHardwareAddr, veth.PeerNamespace = sandboxDevice, mac, netlink.NsFd(namespace.Fd())
	return netlink.LinkAdd(veth)
}

// configure copies the pod's address and routes to the sandbox's device. runsc reads them from there.
func configure(up *uplink) error {
	link, err := netlink.LinkByName(sandboxDevice)
	if err != nil {
		return err
	}
	// The bridge drops IPv6, so programs must not find such an address. The file is missing on a kernel without IPv6.
	_ = os.WriteFile("/proc/sys/net/ipv6/conf/"+sandboxDevice+"/disable_ipv6", []byte("1"), 0)
	address := &netlink.Addr{IPNet: ipNet(up.address)}
	if err := errors.Join(netlink.AddrAdd(link, address), netlink.LinkSetUp(link)); err != nil {
		return fmt.Errorf("set the sandbox's address: %w", err)
	}
	for _, r := range up.allRoutes() {
		add := &netlink.Route{LinkIndex: link.Attrs().Index, Dst: ipNet(r.to), Scope: unix.RT_SCOPE_LINK}
		if r.gateway.IsValid() {
			add.Gw, add.Scope, add.Flags = r.gateway.AsSlice(), unix.RT_SCOPE_UNIVERSE, int(netlink.FLAG_ONLINK)
		}
		if err := netlink.RouteReplace(add); err != nil {
			return fmt.Errorf("add the sandbox's route to %s: %w", r.to, err)
		}
	}
	return nil
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), 32)}
}
