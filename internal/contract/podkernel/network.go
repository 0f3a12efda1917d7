package podkernel

import "net/netip"

// Network is the configuration of the kernel's network device.
type Network struct {
	MAC     []byte       `json:"mac"`
	MTU     int          `json:"mtu"`
	Address netip.Prefix `json:"address"`
	Routes  []Route      `json:"routes,omitempty"`
}

// Route is a route of that device. Gateway is zero if the destination is on the link.
type Route struct {
	To      netip.Prefix `json:"to"`
	Gateway netip.Addr   `json:"gateway,omitzero"`
}
