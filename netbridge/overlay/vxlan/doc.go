// Package vxlan connects the machines of the pod network through one VXLAN device on each machine.
//
// For each peer, the package adds an ARP entry, a forwarding entry, and routes to the peer's pod ranges. The entries
// and routes are static, so the network keeps working while netbridge is stopped.
package vxlan
