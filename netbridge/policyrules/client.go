package policyrules

import (
	"net/netip"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/policytable"
)

// Access is a set of flags. Together with the [Mode], it decides about a pod's new connections to its own client. An
// address without flags reaches the client unless it is [Isolated].
type Access uint8

// Each flag has an nftables set.
const (
	// Exempt reaches the client in each mode.
	Exempt Access = 1 << iota
	// Confined has its mode for the client, too.
	Confined
	// ResolvesUDP and ResolvesTCP reach the DNS port of the NameServer in each mode.
	ResolvesUDP
	ResolvesTCP
	// NameServer marks the address of the client's name server, which is no pod.
	NameServer
)

// Accesses maps addresses to their flags.
type Accesses map[netip.Addr]Access

// ReadAccesses is [Read] for the [Access] of each address. It also returns nil for the table of an earlier release.
func ReadAccesses() Accesses {
	gate, forClient := policytable.ReadGate()
	if gate == nil || !forClient {
		return nil
	}
	accesses := Accesses{}
	for address, flags := range gate {
		if flags &= policytable.Flags(Exempt | Confined | ResolvesUDP | ResolvesTCP | NameServer); flags != 0 {
			accesses[address] = Access(flags)
		}
	}
	return accesses
}
