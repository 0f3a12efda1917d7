package admission

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Pod returns the pod with the admitted annotations. The caller must not change it.
func (r Record) Pod(pod *corev1.Pod) *corev1.Pod {
	if maps.Equal(annotations.Fixed.Of(pod.Annotations), r.Annotations) {
		return pod
	}
	return r.copyOf(pod)
}

func (r Record) copyOf(pod *corev1.Pod) *corev1.Pod {
	out := *pod
	out.Annotations = annotations.Fixed.Replace(pod.Annotations, r.Annotations)
	return &out
}

// Node returns the pod's node with the admitted runtime, network and sizing.
func (r Record) Node(pod *corev1.Pod, node translate.NodeProfile) translate.NodeProfile {
	runtime := translate.Runtime{Driver: r.Driver, Sandbox: r.Sandbox, VMPod: r.VMPod}
	if now := node.Runtimes[class(pod)]; now.Driver == r.Driver && r.Driver != translate.DriverQemu {
		// These are for ephemeral containers. Their client is that of the pod, whatever it has.
		runtime.Config, runtime.KernelRights, runtime.AllowEmulation = now.Config, now.KernelRights, r.VMPod
	} else if r.Tap {
		runtime.Config = map[string]any{translate.ConfigNetwork: translate.VMNetworkTap}
	}
	node.Runtimes = map[string]translate.Runtime{class(pod): runtime}
	node.HostAccess.ImagePaths = slices.Concat(node.HostAccess.ImagePaths, r.Paths)
	node.HostAccess.NFSPaths, node.HostAccess.LANs = r.NFSPaths, nil
	if r.LANDevice != "" {
		node.HostAccess.LANs = []translate.LAN{
			{Name: r.Annotations[vmlan.Name], Device: r.LANDevice, Namespaces: []string{pod.Namespace}},
		}
	}
	if s := r.Sizing; s != nil {
		node.MHzPerCore, node.DefaultMemoryMB, node.MemoryOversubscription = s.MHzPerCore, s.DefaultMB, s.Oversubscribed
	}
	if r.HostNetwork {
		node.Network = translate.NetworkHost
	} else if node.Network == translate.NetworkHost {
		node.Network = translate.NetworkBridge
	}
	return node
}

// Upkeep is [translate.Upkeep] for the current pod and the current inputs.
func (r Record) Upkeep(current *corev1.Pod, in translate.Inputs) (*translate.Result, error) {
	pod := r.copyOf(current)
	if in.Resizable = r.Sizing != nil; in.Size == nil {
		in.Size = r.Size(pod)
	}
	in.Node = r.Node(pod, in.Node)
	if r.Volumes != nil {
		in.Claims = r.claims(volumesOf(in.Claims))
	}
	if r.rootMAC != nil {
		name, err := r.rootVolume(pod, in.Claims)
		if err != nil {
			return nil, err
		}
		pod.Annotations[translate.AnnotationVMRootVolume] = name
	}
	if r.Driver == translate.DriverQemu {
		pod.Annotations[translate.AnnotationVMDefinition] = strconv.Itoa(max(r.Definition, vmdefinition.First))
	}
	result, err := translate.Upkeep(pod, in)
	if err != nil || r.Driver != translate.DriverQemu {
		return result, err
	}
	vm := result.Files.VM
	vm.Fence = r.Fence
	if len(vm.CDs) != r.CDs {
		if vm.CDs = nil; !started(pod) {
			return nil, missing("annotation %s must have %d valid URLs, as when the pod was admitted",
				translate.AnnotationVMCDs, r.CDs)
		}
	}
	if root := vm.Machine.Root; root != nil && shutsDown(current) {
		root.Suspend = nil
	} else if asked := r.SuspendsAtEnd(current); root != nil && root.Suspend != nil && asked != nil {
		root.Suspend.OnRequest = !*asked
	}
	return result, nil
}

func missing(format string, args ...any) error {
	return &translate.MissingError{Messages: []string{fmt.Sprintf(format, args...)}}
}

func started(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		return s.ContainerID != ""
	})
}

// The values of [translate.AnnotationVMOnStop].
const (
	shutDown  = "shutdown"
	suspend   = "suspend"
	onRequest = "on-request"
)

// SuspendsAtEnd returns how the pod of a VM ends by its current annotation, or nil if it cannot be suspended.
func (r Record) SuspendsAtEnd(pod *corev1.Pod) *bool {
	switch now := pod.Annotations[translate.AnnotationVMOnStop]; r.Annotations[translate.AnnotationVMOnStop] {
	case suspend:
		return new(!shutsDown(pod) && now != onRequest)
	case onRequest:
		return new(now == suspend)
	}
	return nil
}

// shutsDown reports whether a VM asks for a shutdown at its end. Each VM can have that, whatever its job.
func shutsDown(pod *corev1.Pod) bool {
	value, set := pod.Annotations[translate.AnnotationVMOnStop]
	return !set || value == shutDown
}

// claims returns the admitted claims of a VM. Only their size follows the current volumes.
func (r Record) claims(current map[string]Volume) map[string]translate.Claim {
	claims := map[string]translate.Claim{}
	for name, v := range r.Volumes {
		if now := current[name]; now.Handle == v.Handle {
			v.Bytes = max(v.Bytes, now.Bytes)
		}
		claims[name] = translate.Claim{Paths: v.Dirs, Volume: &corev1.PersistentVolumeSpec{
			Capacity: corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(v.Bytes, resource.BinarySI)},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: translate.CSIDriverHostVolume, VolumeHandle: v.Handle, ReadOnly: v.ReadOnly,
				VolumeAttributes: v.Attributes,
			}},
		}}
	}
	return claims
}

// Ignored returns the sorted names of the annotations that have changed without an effect. before has the pod's
// annotations at the last call, and is nil for the first one.
func (r Record) Ignored(pod *corev1.Pod, before map[string]string) (names []string) {
	if before == nil {
		before = r.Pod(pod).Annotations
	}
	differs := func(others map[string]string, name string) bool {
		value, set := pod.Annotations[name]
		other, otherSet := others[name]
		return value != other || set != otherSet
	}
	for _, all := range []map[string]string{before, pod.Annotations} {
		for name := range all {
			switch kind := annotations.KindOf(name); {
			case !differs(before, name), name == translate.AnnotationVMOnStop && shutsDown(pod):
			case name == translate.AnnotationVMOnStop && r.SuspendsAtEnd(pod) != nil &&
				(pod.Annotations[name] == suspend || pod.Annotations[name] == onRequest):
			case kind == annotations.Fixed && differs(r.Annotations, name), kind == annotations.UntilStart && started(pod):
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
