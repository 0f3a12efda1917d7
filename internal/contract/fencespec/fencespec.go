// Package fencespec describes the fence between untrusted code and its Nomad client; see internal/client/fence.
//
// The guest program imports this package, so it must not import net.
package fencespec

import "net/netip"

// Spec is stored in jobs. It only takes access away from a pod.
type Spec struct {
	// NameServers are those of the virtual node, whose port 53 stays open. Without any, those of the client do.
	NameServers []netip.Addr `json:"nameServers,omitempty"`
}
