// Package wireguard is the encrypted overlay backend. It manages one WireGuard device, with its peers and routes.
//
// It prefers the kernel's WireGuard. If the kernel has none, a separate process provides the device (see [userspace]).
//
// It never changes a peer that is correct, so that sessions continue when the agent restarts.
package wireguard
