package vmdefinition

// An Ability is what only some clients have for VMs. qemu fails if it is asked for one that the client lacks, so the
// agent reports them.
type Ability string

// UEFI is the firmware of the client's distribution. A VM that asks for it runs only on such a client.
const UEFI Ability = "uefi"

// These make VMs faster, from [Third] on. The guest does not see them, and a saved memory does not rely on them.
const (
	VhostNet Ability = "vhost_net"
	// The file systems of the allocations and of the local volumes have O_DIRECT.
	DirectAllocations Ability = "direct_allocations"
	DirectVolumes     Ability = "direct_volumes"
)

// Abilities lists all of them.
var Abilities = []Ability{VhostNet, DirectAllocations, DirectVolumes, UEFI}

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
