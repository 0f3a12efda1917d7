package ipam

import (
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
)

// setBridgeMAC gives the bridge the hardware address that the agent would set. It does nothing if the bridge does not
// exist or mac is empty. It is needed if the bridge plugin creates the bridge before the agent starts. The CNI result
// contains the bridge's address, so the address must not change later. Otherwise the CNI CHECK fails when Nomad
// restarts, and Nomad recreates the network of the running pod (client/allocrunner, network_hook.go).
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
