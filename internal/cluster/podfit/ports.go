package podfit

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// HostPort is a port of a node, which only one pod can have.
type HostPort struct {
	Number   int32
	Protocol corev1.Protocol
}

func (p HostPort) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Protocol) }

// Compare orders ports by their number.
func (p HostPort) Compare(other HostPort) int {
	return cmp.Or(cmp.Compare(p.Number, other.Number), cmp.Compare(p.Protocol, other.Protocol))
}

// HostPorts returns the sorted host ports of a pod. Like kube-scheduler, it ignores init containers that are not
// sidecars (pkg/scheduler/util/utils.go).
func HostPorts(pod *corev1.Pod) (ports []HostPort) {
	add := func(c *corev1.Container) {
		for _, p := range c.Ports {
			if p.HostPort > 0 {
				ports = append(ports, HostPort{p.HostPort, cmp.Or(p.Protocol, corev1.ProtocolTCP)})
			}
		}
	}
	for i := range pod.Spec.InitContainers {
		if c := &pod.Spec.InitContainers[i]; translate.Sidecar(c) {
			add(c)
		}
	}
	for i := range pod.Spec.Containers {
		add(&pod.Spec.Containers[i])
	}
	slices.SortFunc(ports, HostPort.Compare)
	return slices.Compact(ports)
}
