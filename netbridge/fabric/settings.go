package fabric

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nodedevice"
)

// The values of Settings.Backend, which selects the type of tunnel between nodes.
const (
	BackendVXLAN = "vxlan"
	// BackendWireGuard encrypts the traffic between nodes. Each node publishes its public key in its record.
	BackendWireGuard = "wireguard"
)

// Settings are the settings of a pod network (a fabric). They are the same on all its nodes. An operator writes
// them, and the agents only read them.
type Settings struct {
	// ClusterCIDRs are the ranges of the pods on the Kubernetes cluster's own nodes.
	ClusterCIDRs []netip.Prefix `json:"clusterCIDRs"`
	// PodSubnets are for a CNI that does not use spec.podCIDRs. In these ranges, the address of each existing pod gets
	// its own route. They may also contain machines.
	PodSubnets []netip.Prefix `json:"podSubnets,omitempty"`
	// ServiceCIDR is the range of the cluster's Services. The overlay never routes it.
	ServiceCIDR netip.Prefix `json:"serviceCIDR,omitzero"`
	// BurstCIDR is the range of the pods on Nomad. Each Nomad client reserves one or more subnets of it.
	BurstCIDR netip.Prefix `json:"burstCIDR"`
	// BlockBits is the prefix length of a block. A block is a subnet of BurstCIDR that one Nomad client reserves
	// for its pods.
	BlockBits int `json:"blockBits"`
	// HostCIDR is the address range for the overlay devices. Each node gets one address from it.
	HostCIDR netip.Prefix `json:"hostCIDR"`
	// Backend is the type of the overlay, BackendVXLAN or BackendWireGuard.
	Backend string `json:"backend"`
	// VNI is the VXLAN network identifier, 1 to 2^24-1. WireGuard does not use it.
	VNI int `json:"vni"`
	// Port is the UDP port of the overlay. Do not use 4789: Calico drops packets to this port
	// unless they come from its own nodes.
	Port int `json:"port"`
	// MTU is the size of the largest packet that passes between all machines, in bytes. With 0, each agent detects it.
	MTU int `json:"mtu,omitempty"`
	// Relay is set if Nomad clients are behind NAT. It requires BackendWireGuard.
	Relay Relay `json:"relay,omitzero"`
	// NodeTokens is true if each node has its own Consul token. "netbridge fabric enroll" creates the token, and
	// reserves the node's overlay address and pod ranges. The netbridge agents reject a node record with any other
	// overlay address or pod range.
	NodeTokens bool `json:"nodeTokens,omitempty"`
	// NodeDevice is the name of the overlay device on Kubernetes nodes: cninb0, which their CNI does not take for the
	// node's own, or nb0. Empty means nb0. Complete leaves it empty, because only a new fabric may get cninb0 unasked.
	NodeDevice string `json:"nodeDevice,omitempty"`
	// DNS is the cluster's DNS, for pods on Nomad.
	DNS DNS `json:"dns,omitzero"`
}

// Relay is the Kubernetes node that Nomad clients can reach. It forwards their packets to the other Kubernetes nodes,
// and to clients at other sites.
type Relay struct {
	// Node is the name of the Node. From it, nomad-setup derives the other fields. The agents do not use it.
	Node string `json:"node,omitempty"`
	ID   ID     `json:"id,omitempty"`
	// Endpoint is the address and port to which the clients send. It does not have to be on a device of the node.
	Endpoint netip.AddrPort `json:"endpoint,omitzero"`
}

// DNS describes the cluster's DNS.
type DNS struct {
	// Domain is the cluster's domain, without a final dot.
	Domain string `json:"domain,omitempty"`
	// Servers are the addresses of the cluster's DNS servers, in order of preference. They must listen on port 53.
	// Addresses of DNS pods always work. The address of the DNS Service works only if the Nomad clients run kube-proxy.
	Servers []netip.Addr `json:"servers,omitempty"`
	// AllNames also sends the names outside Domain to Servers, so that their rewrites and stub domains hold. The
	// machine's name servers then get no queries.
	AllNames bool `json:"allNames,omitempty"`
}

// Complete sets empty fields to their defaults.
func (s *Settings) Complete() {
	s.BurstCIDR = cmp.Or(s.BurstCIDR, netip.MustParsePrefix("10.77.0.0/16"))
	s.HostCIDR = cmp.Or(s.HostCIDR, netip.MustParsePrefix("10.78.0.0/20"))
	s.BlockBits = cmp.Or(s.BlockBits, 25)
	s.Backend = cmp.Or(s.Backend, BackendVXLAN)
	s.VNI = cmp.Or(s.VNI, 20034)
	s.Port = cmp.Or(s.Port, 8473)
	s.DNS.Domain = cmp.Or(s.DNS.Domain, "cluster.local")
}

// Validate checks the settings. Each error starts with the key of the wrong setting.
func (s Settings) Validate() error {
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	ranges := map[string]netip.Prefix{"burstCIDR": s.BurstCIDR, "hostCIDR": s.HostCIDR}
	if s.ServiceCIDR.IsValid() {
		ranges["serviceCIDR"] = s.ServiceCIDR
	}
	for i, c := range s.ClusterCIDRs {
		ranges[fmt.Sprintf("clusterCIDRs[%d]", i)] = c
	}
	for i, c := range s.PodSubnets {
		ranges[fmt.Sprintf("podSubnets[%d]", i)] = c
	}
	for key, p := range ranges {
		switch {
		case !p.IsValid() || !p.Addr().Is4():
			bad("%s: %v is not an IPv4 range", key, p)
		case p != p.Masked():
			bad("%s: %s has host bits set, use %s", key, p, p.Masked())
		}
	}
	for key, p := range ranges {
		for other, o := range ranges {
			if strings.HasPrefix(key, "clusterCIDRs") && strings.HasPrefix(other, "podSubnets") {
				continue // the route to a single pod wins over the route to a range
			}
			if key < other && p.IsValid() && o.IsValid() && p.Overlaps(o) {
				bad("%s %s and %s %s overlap", key, p, other, o)
			}
		}
	}
	if s.BlockBits <= s.BurstCIDR.Bits() || s.BlockBits > 29 {
		bad("blockBits: %d is not between %d and 29", s.BlockBits, s.BurstCIDR.Bits()+1)
	}
	if s.HostCIDR.IsValid() && s.HostCIDR.Bits() > 30 {
		bad("hostCIDR: %s is too small for two nodes, use at least a /30", s.HostCIDR)
	}
	if s.Backend != BackendVXLAN && s.Backend != BackendWireGuard {
		bad("backend: %q is neither %q nor %q", s.Backend, BackendVXLAN, BackendWireGuard)
	}
	if d := s.NodeDevice; d != "" && d != nodedevice.Skipped && d != nodedevice.Plain {
		bad("nodeDevice: %q is neither %q nor %q", d, nodedevice.Skipped, nodedevice.Plain)
	}
	if s.VNI < 1 || s.VNI >= 1<<24 {
		bad("vni: %d is not between 1 and %d", s.VNI, 1<<24-1)
	}
	if s.Port < 1 || s.Port > 65535 {
		bad("port: %d is not between 1 and 65535", s.Port)
	}
	if least := minMTU + maxOverhead; s.MTU != 0 && (s.MTU < least || s.MTU > 65535) {
		bad("mtu: %d is not between %d and 65535", s.MTU, least)
	}
	if r := s.Relay; r != (Relay{}) {
		if s.Backend != BackendWireGuard {
			bad("relay: it requires the backend %s", BackendWireGuard)
		}
		if r.ID.Validate() != nil || r.ID.Kind() != KindK8s {
			bad("relay.id: %q is not k8s/UID, with the UID of a Node", r.ID)
		}
		if a := r.Endpoint.Addr(); !a.Is4() || !a.IsGlobalUnicast() || r.Endpoint.Port() == 0 || Contains(s.Overlay(), a) {
			bad("relay.endpoint: set it to an IPv4 address outside the pod network and a port, such as 203.0.113.7:%d",
				s.Port)
		}
	}
	return errors.Join(errs...)
}

// maxOverhead is the largest number of bytes that a backend adds to a packet.
const maxOverhead = 60

// Contains reports whether one of the ranges contains the address.
func Contains(ranges []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(ranges, func(p netip.Prefix) bool { return p.Contains(a) })
}

// Overlay returns all address ranges of the pod network, for both pods and machines. Traffic within the pod network is
// not masqueraded. PodSubnets are not among them, because they also have addresses outside the pod network.
func (s Settings) Overlay() []netip.Prefix {
	return append([]netip.Prefix{s.BurstCIDR, s.HostCIDR}, s.ClusterCIDRs...)
}

// Blocks returns the number of blocks in BurstCIDR.
func (s Settings) Blocks() int { return 1 << (s.BlockBits - s.BurstCIDR.Bits()) }

// Block returns the subnet of BurstCIDR with index i. The first index is 0.
func (s Settings) Block(i int) netip.Prefix {
	return netip.PrefixFrom(addOffset(s.BurstCIDR.Addr(), uint32(i)<<(32-s.BlockBits)), s.BlockBits)
}

// Hosts returns the number of node addresses in HostCIDR, without the first and the last address.
func (s Settings) Hosts() int { return 1<<(32-s.HostCIDR.Bits()) - 2 }

// Host returns an overlay address by its index in HostCIDR. The first index is 0.
func (s Settings) Host(i int) netip.Addr { return addOffset(s.HostCIDR.Addr(), uint32(i)+1) }

func addOffset(a netip.Addr, offset uint32) netip.Addr {
	b := a.As4()
	binary.BigEndian.PutUint32(b[:], binary.BigEndian.Uint32(b[:])+offset)
	return netip.AddrFrom4(b)
}

// Gateway returns the first usable address of the block. It is an address of the node's bridge.
func Gateway(block netip.Prefix) netip.Addr { return block.Masked().Addr().Next() }
