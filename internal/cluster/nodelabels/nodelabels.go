// Package nodelabels has the labels and taints that come with a Node for each Nomad client (docs/scale/nodes.md). It
// also tells the configured taints of a virtual node from those that others have added.
package nodelabels

import "github.com/nomad-kubelet/nomad-kubelet/translate"

// The labels of the Nodes of both pools and clients.
const (
	// VirtualNode is the name in the configuration.
	VirtualNode = translate.Domain + "/virtual-node"
	// Sandbox is "true" if a runtime of the node uses gVisor, or is a VM that counts as a sandbox. A pod that selects it
	// never gets another job.
	Sandbox = translate.Domain + "/sandbox"
)

// The labels of a client's Node. ClientID is the only record of which client has the Node.
const (
	ClientID         = translate.Domain + "/client-id"
	ClientName       = translate.Domain + "/client"
	Class            = translate.Domain + "/node-class"
	HostVolumePrefix = translate.CSIDriverHostVolume + "/"
)

// The keys of the taints that follow from the state of a Node.
const (
	TaintRetired    = translate.Domain + "/retired"
	TaintIneligible = translate.Domain + "/ineligible"
	TaintUnready    = translate.Domain + "/unready"
	TaintRefused    = translate.Domain + "/refused"
	TaintEmpty      = translate.Domain + "/empty"
)
