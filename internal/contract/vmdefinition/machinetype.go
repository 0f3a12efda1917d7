package vmdefinition

import "regexp"

// A MachineType is a versioned machine type of qemu, such as pc-i440fx-7.2 or pc-q35-rhel9.4.0.
type MachineType struct {
	// Family is the name without the version.
	Family string
	// Qemu is the first version of qemu that has the type. It is empty for the type of a distribution.
	Qemu string
}

var machineType = regexp.MustCompile(`^(pc-(?:i440fx|q35))-(?:(\d{1,3}\.\d{1,3})|[a-z0-9.-]{1,32})$`)

// ParseMachineType returns false for each other text, also for the aliases pc and q35.
func ParseMachineType(name string) (MachineType, bool) {
	match := machineType.FindStringSubmatch(name)
	if match == nil {
		return MachineType{}, false
	}
	return MachineType{Family: match[1], Qemu: match[2]}, true
}
