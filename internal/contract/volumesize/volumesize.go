// Package volumesize has the limit of sizes, and says which local volumes have an enforced size.
//
// A size is rounded up to whole MiB.
package volumesize

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

const (
	// Parameter is the StorageClass parameter that enforces the size of new volumes, if it is "true".
	Parameter = "enforceSize"
	// Attribute is "true" in the volume attributes of such a volume.
	Attribute = "nomad-kubelet.io/enforce-size"

	mib = 1 << 20
	// smallest leaves room for data beside the journal and the inodes.
	smallest = 16 * mib
)

// Largest is the limit for the size of a local volume, and of each disk of a VM.
const Largest = 1 << 50

// Check returns an error if a size is above [Largest]. Its text lacks the subject.
func Check(size resource.Quantity) error {
	if size.CmpInt64(Largest) > 0 {
		return fmt.Errorf("is %s: request at most %s", &size, resource.NewQuantity(Largest, resource.BinarySI))
	}
	return nil
}

// Enforced returns the size of a volume's file system in bytes, or 0 if the volume is a plain directory.
func Enforced(pv *corev1.PersistentVolumeSpec) int64 {
	if pv.CSI == nil || pv.CSI.VolumeAttributes[Attribute] != "true" {
		return 0
	}
	size, _ := For(*pv.Capacity.Storage()) // no client has room for the largest size
	return size
}

// For returns the size of the file system for a claim's request. With an error, it returns the largest size.
func For(request resource.Quantity) (int64, error) {
	if err := Check(request); err != nil {
		return Largest, fmt.Errorf("spec.resources.requests.storage %w", err)
	}
	return max(smallest, (request.Value()+mib-1)/mib*mib), nil
}
