package fabric

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// Kinds of nodes.
const (
	KindNomad = "nomad"
	KindK8s   = "k8s"
)

// ID identifies a node. Its form is "nomad/CLIENT_ID" or "k8s/NODE_UID".
type ID string

// Kind returns the part before the slash: KindNomad or KindK8s.
func (id ID) Kind() string {
	kind, _, _ := strings.Cut(string(id), "/")
	return kind
}

// Name returns the part after the slash: the ID of the Nomad client, or the UID of the Node.
func (id ID) Name() string {
	_, name, _ := strings.Cut(string(id), "/")
	return name
}

// Validate returns an error if the ID cannot be part of a key in Consul.
func (id ID) Validate() error {
	kind, name, _ := strings.Cut(string(id), "/")
	if kind != KindNomad && kind != KindK8s || name == "" || strings.ContainsAny(name, "/ ") {
		return fmt.Errorf("node ID %q is neither nomad/ID nor k8s/UID", id)
	}
	return nil
}

// MAC returns the hardware address of the node's overlay device. It is a hash of the ID. So a node cannot claim the MAC
// address of another node, and a recreated device keeps its address.
func (id ID) MAC() net.HardwareAddr {
	sum := sha256.Sum256([]byte(id))
	return append(net.HardwareAddr{0x02}, sum[:5]...)
}

// Slot hashes the ID to a number from 0 to n-1. The node starts its search for a free block or address at this index.
func (id ID) Slot(n int) int {
	sum := sha256.Sum256([]byte("slot " + id))
	return int(binary.BigEndian.Uint32(sum[:]) % uint32(n))
}

// Version is the version of the record's format.
const Version = 1

// Node is the record that a node publishes in Consul.
type Node struct {
	Version int `json:"v"`
	// CIDRs are the ranges of the node's pods.
	CIDRs []netip.Prefix `json:"cidrs"`
	// Host is the address of the node in the overlay.
	Host netip.Addr `json:"host"`
	// Endpoint is the node's real address, to which other nodes send tunnel packets.
	Endpoint netip.Addr `json:"ep"`
	// MTU is the MTU of the node's overlay device, in bytes.
	MTU int `json:"mtu"`
	// WG is the node's WireGuard public key in base64. It is empty with other backends.
	WG string `json:"wg,omitempty"`
	// Site names the network of a Nomad client. With [Settings.Relay], only clients of one site reach each other
	// directly.
	Site string `json:"site,omitempty"`
	// RoutesVMs is false if the agent is too old to know the addresses that VMs keep.
	RoutesVMs bool `json:"vms,omitempty"`
}

// Pods has the addresses in [Settings.PodSubnets] of the pods on each Kubernetes node. An address is listed only once.
type Pods map[ID][]netip.Addr

// Equal reports whether all fields are equal.
func (n Node) Equal(o Node) bool {
	return n.Version == o.Version && slices.Equal(n.CIDRs, o.CIDRs) && n.Host == o.Host &&
		n.Endpoint == o.Endpoint && n.MTU == o.MTU && n.WG == o.WG && n.Site == o.Site && n.RoutesVMs == o.RoutesVMs
}

// minMTU is the smallest MTU that works in practice. With a smaller MTU, DNS answers and TLS handshakes fail. IPv6
// requires the same minimum (RFC 8200).
const minMTU = 1280

// ValidateNode returns an error if the node's record is invalid. It checks only this record. [Settings.Accept] finds
// conflicts between records.
func (s Settings) ValidateNode(id ID, n Node) error {
	if err := id.Validate(); err != nil {
		return err
	}
	if n.Version != Version {
		return fmt.Errorf("unsupported record version %d, want %d", n.Version, Version)
	}
	if !n.Host.IsValid() || !s.HostCIDR.Contains(n.Host) {
		return fmt.Errorf("host address %s is outside hostCIDR %s", n.Host, s.HostCIDR)
	}
	if !n.Endpoint.Is4() || n.Endpoint.IsLoopback() || n.Endpoint.IsUnspecified() || n.Endpoint.IsMulticast() {
		return fmt.Errorf("endpoint %s is not an IPv4 unicast address", n.Endpoint)
	}
	for _, o := range s.Overlay() {
		if o.Contains(n.Endpoint) {
			return fmt.Errorf("endpoint %s is within the overlay range %s", n.Endpoint, o)
		}
	}
	if n.MTU < minMTU || n.MTU > 65535 {
		return fmt.Errorf("MTU %d is not between %d and 65535", n.MTU, minMTU)
	}
	for _, c := range n.CIDRs {
		if err := s.ValidateCIDR(id, c); err != nil {
			return err
		}
	}
	if s.Backend == BackendWireGuard {
		return validateKey(n.WG)
	}
	return nil
}

// validateKey checks a key in the format of wg(8): 32 bytes in base64. WireGuard treats a key of
// zeros as no key.
func validateKey(text string) error {
	if text == "" {
		return errors.New("the record has no WireGuard key (wg)")
	}
	key, err := base64.StdEncoding.Strict().DecodeString(text)
	if err != nil || len(key) != 32 || !slices.ContainsFunc(key, func(b byte) bool { return b != 0 }) {
		return fmt.Errorf("wg %q is not a WireGuard key", text)
	}
	return nil
}

// ValidateCIDR returns an error if c is not a valid pod range for the node. A Nomad client needs a block of BurstCIDR.
// A Kubernetes node needs a range within ClusterCIDRs.
func (s Settings) ValidateCIDR(id ID, c netip.Prefix) error {
	if !c.IsValid() || c != c.Masked() {
		return fmt.Errorf("range %v is not a valid CIDR", c)
	}
	if id.Kind() == KindNomad {
		if c.Bits() != s.BlockBits || !s.BurstCIDR.Contains(c.Addr()) {
			return fmt.Errorf("range %s is not a block of burstCIDR %s", c, s.BurstCIDR)
		}
		return nil
	}
	within := func(o netip.Prefix) bool { return o.Bits() <= c.Bits() && o.Contains(c.Addr()) }
	if !slices.ContainsFunc(s.ClusterCIDRs, within) {
		return fmt.Errorf("range %s is in none of clusterCIDRs %v", c, s.ClusterCIDRs)
	}
	return nil
}

// Accept returns the node records that are safe to use, and an error for each rejected record. The map `known` has the
// records that the previous call accepted.
//
// If two nodes announce the same addresses, an already accepted record wins. So a new node cannot take over the pod
// traffic of an existing node.
//
// If the WireGuard key of a known node changes, Accept keeps the old record. So overwriting a record does not redirect
// that node's traffic.
func (s Settings) Accept(records, known map[ID]Node) (accepted map[ID]Node, rejected map[ID]error) {
	accepted = map[ID]Node{}
	records, rejected = s.pinKeys(records, known)
	ids := slices.SortedFunc(maps.Keys(records), func(a, b ID) int {
		return cmp.Or(cmp.Compare(rank(known, records, a), rank(known, records, b)), cmp.Compare(a, b))
	})
	var claims []claim
	for _, id := range ids {
		n := records[id]
		err := s.ValidateNode(id, n)
		if err == nil {
			err = conflict(claims, n)
		}
		if err != nil {
			rejected[id] = err
			continue
		}
		accepted[id] = n
		claims = append(claims, claim{id, n})
	}
	return accepted, rejected
}

// pinKeys returns a copy of `records`. If a node's WireGuard key has changed, the copy has the node's old record from
// `known` instead. The second result has an error for each changed key.
func (s Settings) pinKeys(records, known map[ID]Node) (map[ID]Node, map[ID]error) {
	out, rejected := maps.Clone(records), map[ID]error{}
	if s.Backend != BackendWireGuard {
		return out, rejected
	}
	for id, n := range records {
		if k, ok := known[id]; ok && k.WG != "" && n.WG != k.WG {
			rejected[id] = fmt.Errorf("its WireGuard key has changed from %s to %q: if you set the node up again, "+
				"delete nodes/%s of the fabric, and the node publishes its new key", k.WG, n.WG, id)
			out[id] = k
		}
	}
	return out, rejected
}

// rank decides which node wins if two records claim the same addresses. The lowest rank wins. `known` has the records
// that were accepted earlier.
func rank(known, records map[ID]Node, id ID) int {
	k, ok := known[id]
	switch {
	case ok && k.Equal(records[id]):
		return 0 // unchanged record
	case ok:
		return 1 // changed record
	}
	return 2 // new node
}

type claim struct {
	id ID
	n  Node
}

// conflict returns an error if n has the same overlay address, key or pod range as an accepted record.
//
// Equal endpoints are not a conflict. A reinstalled machine has two records with the same endpoint for a while.
func conflict(claims []claim, n Node) error {
	for _, other := range claims {
		if other.n.Host == n.Host {
			return fmt.Errorf("host address %s belongs to %s", n.Host, other.id)
		}
		if n.WG != "" && other.n.WG == n.WG {
			return fmt.Errorf("its WireGuard key belongs to %s", other.id)
		}
		for _, c := range n.CIDRs {
			if i := slices.IndexFunc(other.n.CIDRs, c.Overlaps); i >= 0 {
				return fmt.Errorf("range %s overlaps %s of %s", c, other.n.CIDRs[i], other.id)
			}
		}
	}
	return nil
}

// ErrOwned means that this node uses an address or block that is reserved for another node in Consul.
var ErrOwned = errors.New("is owned by another node")
