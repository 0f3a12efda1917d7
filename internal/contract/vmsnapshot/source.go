package vmsnapshot

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"
)

const (
	// SourceUID is an annotation of the claims of snapshots and clones. It has the [UID] of the dataSource, whose name
	// another claim can take.
	SourceUID = "nomad-kubelet.io/source-uid"
	// VMLabel has the name of a VM, on the objects that the command `vm` has made for it.
	VMLabel = "nomad-kubelet.io/vm"
)

// UID returns the UID that a claim had when it got its volume. A restore of Kubernetes changes the claim's UID, but not
// the name of its PersistentVolume, which has the first one.
func UID(claim *corev1.PersistentVolumeClaim) types.UID {
	if first, ok := strings.CutPrefix(claim.Spec.VolumeName, "pvc-"); ok {
		return types.UID(first)
	}
	return claim.UID
}

// Copies reports whether source is the very claim that the dataSource of a claim means.
func Copies(claim, source *corev1.PersistentVolumeClaim) bool {
	from := claim.Spec.DataSource
	switch uid, named := claim.Annotations[SourceUID]; {
	case source == nil || from == nil || ptr.Deref(from.APIGroup, "") != "" || from.Name != source.Name ||
		claim.Namespace != source.Namespace:
		return false
	case named:
		return types.UID(uid) == UID(source)
	case claim.Labels[Label] == "" && claim.Labels[VMLabel] == "": // in Kubernetes, a claim can wait for its source
		return true
	}
	// The first format has no UID. Its source is older than the copy, or comes from a backup.
	return UID(source) != source.UID || !claim.CreationTimestamp.Before(&source.CreationTimestamp)
}
