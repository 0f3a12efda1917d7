package fixednode

import (
	"encoding/json"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"
	cnitypes "github.com/containernetworking/cni/pkg/types/100"
)

// instance is an imported instance of a Nomad service.
type instance struct {
	allocation, protocol string
	registered           netip.AddrPort
}

// isLocal reports whether the instance has an address of this machine.
func (in instance) isLocal() bool {
	own, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(own, func(a net.Addr) bool { // in doubt, the CNI cache decides
		return strings.HasPrefix(a.String(), in.registered.Addr().String()+"/")
	})
}

// target returns where the CNI plugin portmap sends the connections of the instance. Without such a mapping, that is the
// registered address. Unreadable entries count as missing: they are being written or removed.
func (in instance) target(cni *libcni.CNIConfig) netip.AddrPort {
	attachments, _ := cni.GetCachedAttachments(in.allocation)
	for _, a := range attachments {
		port := in.mappedPort(a)
		network, err := libcni.ConfListFromBytes(a.Config)
		if a.ContainerID != in.allocation || port == 0 || err != nil {
			continue
		}
		cached, _ := cni.GetNetworkListCachedResult(network, &libcni.RuntimeConf{ContainerID: a.ContainerID, IfName: a.IfName})
		if cached == nil || !slices.ContainsFunc(network.Plugins, mapsPorts) {
			continue
		}
		result, err := cnitypes.GetResult(cached)
		if err != nil {
			continue
		}
		for _, ip := range result.IPs {
			if addr, _ := netip.AddrFromSlice(ip.Address.IP.To4()); addr.IsGlobalUnicast() {
				return netip.AddrPortFrom(addr, port)
			}
		}
	}
	return in.registered
}

const portMappings = "portMappings"

func mapsPorts(plugin *libcni.PluginConfig) bool { return plugin.Network.Capabilities[portMappings] }

// mappedPort returns the port inside the allocation, or 0.
func (in instance) mappedPort(a *libcni.NetworkAttachment) uint16 {
	var mappings []struct {
		HostPort, ContainerPort uint16
		Protocol, HostIP        string
	}
	data, err := json.Marshal(a.CapabilityArgs[portMappings])
	if err != nil || json.Unmarshal(data, &mappings) != nil {
		return 0
	}
	for _, m := range mappings {
		if m.HostPort == in.registered.Port() && strings.EqualFold(m.Protocol, in.protocol) &&
			slices.Contains([]string{"", "0.0.0.0", in.registered.Addr().String()}, m.HostIP) {
			return m.ContainerPort
		}
	}
	return 0
}
