package overlay

import (
	"context"
	"net"
	"net/netip"
)

// Peer is another machine in the pod network.
type Peer struct {
	// Name identifies the peer in logs and errors.
	Name string
	// Host is the peer's address in the overlay.
	Host netip.Addr
	// Endpoint is the peer's real address, to which tunnel packets are sent.
	Endpoint netip.Addr
	// CIDRs are the ranges of the peer's pods.
	CIDRs []netip.Prefix
	// Pods are more addresses of the peer's pods. Their routes are in [PodTable].
	Pods []netip.Prefix
	// MAC is the address of the peer's overlay device, if the backend uses one.
	MAC net.HardwareAddr
	// Key is the peer's public key in base64, if the backend encrypts.
	Key string
	// MTU is the MTU of the peer's overlay device, in bytes.
	MTU int
	// Path is how packets reach the peer. Only WireGuard supports a value other than the zero value.
	Path Path
}

// Path describes the way to a peer if there is a NAT between the machines. At most one field is set.
type Path struct {
	// Outward is the peer's address and port as seen from behind the NAT. This machine keeps the NAT open.
	Outward netip.AddrPort
	// Inward is true if the peer is behind the NAT. Packets go to the address from which the peer has last sent.
	Inward bool
	// Via is the Key of another peer, which forwards the packets.
	Via string
}

// PodTable is the routing table for [Peer.Pods]. Only packets that a [Rule] selects use it.
const PodTable = 76

// BypassMark marks the packets that must not use [PodTable] on a Nomad client.
const BypassMark = 0x1000

// Goal describes the peers and routes that a backend must set up in the kernel.
type Goal struct {
	Peers []Peer
	// Unreachable are the ranges of the pod network that get a route of the type "unreachable". These routes keep
	// packets to unknown pods from going to the default gateway. The more specific routes of the peers still win.
	Unreachable []netip.Prefix
	// Prune makes Ensure remove the peers and routes that this Goal does not list.
	Prune bool
}

// Changes counts what one call of Backend.Ensure changed.
type Changes struct {
	// Device reports whether the device was created or replaced.
	Device  bool
	Set     int
	Removed int
	// Repeat asks the caller to allow the new peers in the firewall, and then to call Ensure again. The second call
	// starts the WireGuard handshakes, which need the open firewall.
	Repeat bool
}

// Any reports whether there were changes.
func (c Changes) Any() bool { return c.Device || c.Set+c.Removed > 0 }

// Backend carries packets between machines.
type Backend interface {
	// Ensure sets up the device, peers and routes as the Goal describes. An error for one peer does not affect the
	// others. The errors are joined.
	Ensure(Goal) (Changes, error)
	// Drift describes the changes that Ensure would make.
	Drift(Goal) ([]string, error)
	// Watch calls the callback whenever another program changes what Ensure has set up. It returns after it has
	// subscribed, and continues in the background until ctx ends.
	Watch(ctx context.Context, changed func(what string)) error
}
