package ipam

import (
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
)

// setBridgeMAC sets the hardware address of the bridge to the one that the agent would set. This is needed if
// the bridge plugin created the bridge before the agent started. The plugin cannot leave this to the agent,
// because the CNI result contains the address. If Nomad's CHECK finds a different address after a restart,
// Nomad recreates the network of the running pod (client/allocrunner, network_hook.go). If there is no bridge
// or no address is configured, setBridgeMAC does nothing.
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
