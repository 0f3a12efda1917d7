package translate

import (
	"fmt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
)

func (b *builder) vmKeepsAddress() bool { return b.pod.Annotations[vmaddress.Key] == vmaddress.Keep }

// checkVMAddress rejects a VM that asks to keep its address, but cannot. The address itself is no part of the job's
// tasks or network.
func (b *builder) checkVMAddress(c *container) {
	if b.vmChoice(vmaddress.Key, "new", vmaddress.Keep) != vmaddress.Keep {
		return
	}
	field := vmField(vmaddress.Key)
	if _, hasRoot := b.pod.Annotations[AnnotationVMRootVolume]; !hasRoot {
		b.reject(field, "the address is kept with the root volume: set annotation %s", AnnotationVMRootVolume)
	}
	if b.in.Node.Network != NetworkNetbridge {
		b.reject(field, "requires the pod network: install it, and set virtualNodes[].network: %s", NetworkNetbridge)
	}
	switch {
	case b.pod.Spec.HostNetwork:
		b.reject(field, "requires a pod with its own address: remove spec.hostNetwork")
	case b.pod.Annotations[AnnotationVMNetwork] == VMNetworkUser:
		b.reject(field, "requires the network tap: remove annotation %s", AnnotationVMNetwork)
	case b.machine.Guest == nil && b.ownAddress():
		b.reject(field, "requires the network tap: set defaultVMNetwork: tap, or config.network: tap for the runtime")
	}
	for _, p := range c.Ports {
		if p.HostPort != 0 && b.ownAddress() {
			b.reject(fmt.Sprintf("%s.ports[%d].hostPort", c.path, p.ContainerPort),
				"does not reach a VM with annotation %s: use a Service", vmaddress.Key)
		}
	}
}
