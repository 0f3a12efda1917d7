package vmdefinition

// An Ability of a client makes its VMs faster, from [Third] on. The guest does not see it, and a saved memory does not
// rely on it. qemu fails if it is asked for one that the client lacks, so the agent reports them.
type Ability string

// The abilities.
const (
	VhostNet Ability = "vhost_net"
	// The file systems of the allocations and of the local volumes have O_DIRECT.
	DirectAllocations Ability = "direct_allocations"
	DirectVolumes     Ability = "direct_volumes"
)

// Abilities lists all of them.
var Abilities = []Ability{VhostNet, DirectAllocations, DirectVolumes}

// Direct ends the value of -drive for a disk with direct I/O. Its base image stays in the page cache, which all VMs of
// that image share.
const Direct = ",file.cache.direct=on"

// Meta returns the key of a Nomad client's metadata that is "true" if the client has the ability.
func (a Ability) Meta() string { return "nomad_kubelet_vm_" + string(a) }

// AbilityKeys returns the keys of all abilities.
func AbilityKeys() (keys []string) {
	for _, a := range Abilities {
		keys = append(keys, a.Meta())
	}
	return keys
}
