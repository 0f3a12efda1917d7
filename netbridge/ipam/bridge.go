package ipam

import (
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
)

// setBridgeMAC sets the MAC address of the bridge. It does nothing if the bridge does not exist or mac is empty.
//
// The netbridge agent also sets this MAC, but a pod can start before the agent. If the bridge's MAC changed after the
// pod's start, Nomad would recreate the pod's network (client/allocrunner, network_hook.go).
func setBridgeMAC(bridge, mac string) error {
	want, err := net.ParseMAC(mac)
	if mac == "" || bridge == "" {
		return nil
	}
	if err != nil || len(want) != 6 {
		return fmt.Errorf("network configuration: ipam.bridgeMAC: %q is not a 6-byte hardware address", mac)
	}
	link, err := netlink.LinkByName(bridge)
	if err != nil || link.Attrs().HardwareAddr.String() == want.String() {
		return nil
	}
	if err := netlink.LinkSetHardwareAddr(link, want); err != nil {
		return fmt.Errorf("set hardware address of %s to %s: %w", bridge, mac, err)
	}
	return nil
}
