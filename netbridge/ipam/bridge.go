package ipam

import (
	"encoding/binary"
	"fmt"
	"net"
	"unsafe"

	"golang.org/x/sys/unix"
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
	link, err := net.InterfaceByName(bridge)
	if err != nil || link.HardwareAddr.String() == want.String() {
		return nil
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("set hardware address of %s: %w", bridge, err)
	}
	defer unix.Close(fd)
	// Build a struct ifreq by hand: 16 bytes for the name, then a struct sockaddr whose family is the address type
	// (linux/if.h). A netlink library would make this program larger, and the program starts for every pod.
	var req [40]byte
	copy(req[:unix.IFNAMSIZ-1], bridge)
	binary.NativeEndian.PutUint16(req[unix.IFNAMSIZ:], unix.ARPHRD_ETHER)
	copy(req[unix.IFNAMSIZ+2:], want)
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCSIFHWADDR, uintptr(unsafe.Pointer(&req)))
	if errno != 0 {
		return fmt.Errorf("set hardware address of %s to %s: %w", bridge, mac, errno)
	}
	return nil
}
