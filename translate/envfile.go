package translate

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// fileValue returns the marker for a variable with fileKeyRef. Only the runtime can read the file.
func (b *builder) fileValue(c *container, v *corev1.EnvVar, field string) (text, bool) {
	ref := v.ValueFrom.FileKeyRef
	i := slices.IndexFunc(b.pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == ref.VolumeName })
	if i < 0 || b.pod.Spec.Volumes[i].EmptyDir == nil {
		b.reject(field+".volumeName", "must name an emptyDir volume of the pod")
		return nil, false
	}
	from := runtimespec.Volume{Name: ref.VolumeName}
	if b.pod.Spec.Volumes[i].EmptyDir.Medium == corev1.StorageMediumMemory {
		from.Kind = runtimespec.VolumeMemory
	}
	switch {
	case b.runtime.Driver == DriverMock:
	case b.runtime.Driver == DriverQemu:
		b.reject(field, "a VM has no other container that could write the file: use a ConfigMap or a Secret")
	case !b.hasInputs():
		b.reject(field, "requires job layout 2: upgrade the Nomad clients, or use a ConfigMap or a Secret")
	case from.Kind == runtimespec.VolumeMemory && !b.ownAddress():
		b.reject(field, "in the client's network, containers do not share a volume in memory: remove its medium")
	default:
		b.requireCurrentClient()
		marker := fmt.Sprintf("$(K8S_FILE_VALUE_%d)", len(c.runtimeSpec.FileValues))
		c.runtimeSpec.FileValues = append(c.runtimeSpec.FileValues, runtimespec.FileValue{
			Name: v.Name, Marker: marker, Volume: from, Path: ref.Path, Key: ref.Key, Optional: isTrue(ref.Optional),
		})
		return literal(marker), true
	}
	return nil, false
}
