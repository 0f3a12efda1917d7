package admission

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Sizing has the first size of a pod, and the settings of its node that turn a size into a reservation.
type Sizing struct {
	First podsize.Size `json:"first"`
	// Reserved is what the pod's own job reserves.
	Reserved       podsize.Reservation `json:"reserved"`
	MHzPerCore     int                 `json:"mhzPerCore"`
	DefaultMB      int                 `json:"defaultMB"`
	Oversubscribed bool                `json:"oversubscribed,omitempty"`
}

func (r Record) resizable(pod *corev1.Pod, in translate.Inputs) bool {
	config := in.Node.Runtimes[class(pod)].Config
	return r.fixedKind(pod) == "" && in.Layout >= translate.LayoutInputs &&
		config["memory_hard_limit"] == nil && config["cpu_hard_limit"] == nil
}

func newSizing(pod *corev1.Pod, n translate.NodeProfile) *Sizing {
	return &Sizing{
		First: podsize.Of(pod), Reserved: translate.Reservation(pod, n),
		MHzPerCore: n.MHzPerCore, DefaultMB: n.DefaultMemoryMB, Oversubscribed: n.MemoryOversubscription,
	}
}

func (r Record) fixedKind(pod *corev1.Pod) string {
	switch own := pod.Spec.Resources; {
	case r.Driver == translate.DriverQemu:
		return "a VM"
	case r.Driver != translate.DriverDocker:
		return "a pod of driver " + r.Driver
	case r.Sandbox:
		return "a sandbox"
	case r.VMPod:
		return "a VM pod"
	case own != nil && podsize.Amounts(own) != inputs.Amounts{}:
		return "a pod with pod-level resources"
	}
	return ""
}

// FixedSize returns why a pod cannot be resized, or "".
func (r Record) FixedSize(pod *corev1.Pod) string {
	switch kind := r.fixedKind(pod); {
	case r.Sizing != nil:
		return ""
	case kind != "":
		return kind + " cannot be resized in place: create a new pod"
	}
	return "the pod's job is for an earlier release, or runtimes[].config sets its image or limits: create a new pod"
}

// Size returns the size that the pod's containers had at their last report.
func (r Record) Size(pod *corev1.Pod) podsize.Size {
	size := podsize.Of(pod)
	if r.Sizing != nil {
		copy(size, r.Sizing.First)
	}
	return size.Reported(pod)
}
