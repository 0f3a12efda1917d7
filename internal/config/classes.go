package config

import (
	"maps"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// wellKnownClasses has the usual names of RuntimeClasses in other clusters, and the built-in runtime for each.
var wellKnownClasses = map[string]string{
	"gvisor": translate.SandboxClass, "runsc": translate.SandboxClass, "runc": "", "crun": "",
}

// RuntimeOf returns the key in Runtimes that a RuntimeClass selects. A class with an entry of its own selects that one.
func (n *VirtualNode) RuntimeOf(class string) string {
	_, own := n.Runtimes[class]
	builtIn, known := wellKnownClasses[class]
	// A pod that asks for gVisor must not get an entry that has replaced the sandbox.
	if own || !known || builtIn == translate.SandboxClass && !n.Runtimes[builtIn].Sandbox {
		return class
	}
	return builtIn
}

// allRuntimes returns Runtimes with the well-known classes.
func (n *VirtualNode) allRuntimes() map[string]translate.Runtime {
	all := maps.Clone(n.Runtimes)
	for class := range wellKnownClasses {
		if runtime, ok := n.Runtimes[n.RuntimeOf(class)]; ok {
			all[class] = runtime
		}
	}
	return all
}

// HasSandbox reports whether a runtime of the node may run the pods that require a sandbox.
func (n *VirtualNode) HasSandbox() bool {
	for _, r := range n.Runtimes {
		if r.Sandbox || n.SandboxAcceptsVMs && r.Driver == translate.DriverQemu {
			return true
		}
	}
	return false
}
