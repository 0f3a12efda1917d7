// Package vxlan is the backend that uses the kernel's VXLAN. It has one device. For each peer, it
// has an ARP entry, a forwarding entry, and a route to each of the peer's ranges. All of them are
// static, so the network keeps working while the agent is stopped.
package vxlan
