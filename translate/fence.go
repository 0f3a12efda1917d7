package translate

import (
	"net/netip"
	"strconv"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fencespec"
)

// untrustedSelector is in the node selector of each pod of a namespace with the label run=sandbox.
const untrustedSelector = Domain + "/sandbox"

// fence returns what keeps an untrusted pod from its client, or nil if the pod needs nothing.
func (b *builder) fence() *fencespec.Spec {
	if b.pod.Spec.NodeSelector[untrustedSelector] != "true" || b.in.Node.PoliciesExemptClient || !b.ownAddress() || b.offline() {
		return nil
	}
	spec := &fencespec.Spec{}
	for _, server := range b.in.Node.ClusterDNS {
		if address, err := netip.ParseAddr(server); err == nil {
			spec.NameServers = append(spec.NameServers, address)
		}
	}
	return spec
}

// requireFence keeps an untrusted pod off the networks and the clients that cannot fence it.
func (b *builder) requireFence() {
	if b.fence() == nil {
		return
	}
	if n := b.in.Node.Network; n != "" && n != NetworkBridge && n != NetworkNetbridge {
		b.reject("spec.nodeSelector["+untrustedSelector+"]", "untrusted code must not reach its Nomad client, and the network "+
			"%s of virtual node %s cannot ensure that: set virtualNodes[].network to bridge, or allow the access with "+
			"virtualNodes[].policiesExemptClient", n, b.in.Node.Name)
	}
	b.constrain(api.Constraint{
		LTarget: "${meta." + AgentMeta + "}", Operand: "version", RTarget: ">= " + strconv.Itoa(agentversion.Fence),
	})
}
