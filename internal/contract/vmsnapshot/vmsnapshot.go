// Package vmsnapshot defines the snapshots and clones of a VM's local claims. They are claims, so they need no right
// outside the namespace, and quotas count them (docs/design/storage.md).
//
// A snapshot is a set of claims with a dataSource, a label, and the list of all sources. For an order of package vmorder,
// the leader has the agent copy the sources on their client. It then selects a Node, and the provisioner finds the
// volumes. Without an order, the claims never get data.
//
// For a restore, the agent copies the other way. It stages all copies, and writes a journal. It then exchanges each with
// its volume. Whoever opens a volume first completes the journal.
package vmsnapshot

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// Label has the name of the snapshot, on each of its claims.
	Label = "nomad-kubelet.io/snapshot"
	// Sources is an annotation of these claims. It has the names of all claims that the snapshot copies, with commas.
	Sources = "nomad-kubelet.io/snapshot-of"
	// Taken is an annotation of these claims, with the moment of their data. The first format lacks it.
	Taken = "nomad-kubelet.io/snapshot-taken"

	// MostClaims is above the number of a VM's disks.
	MostClaims = 32
)

// A Snapshot has one claim for each source.
type Snapshot struct {
	Name    string
	Sources []string
}

// ClaimName returns the name of the claim that has the copy of a source.
func ClaimName(source, snapshot string) string { return source + "." + snapshot }

// Of returns the snapshot to which a claim belongs.
func Of(claim *corev1.PersistentVolumeClaim) (_ Snapshot, ok bool) {
	s := Snapshot{claim.Labels[Label], strings.SplitN(claim.Annotations[Sources], ",", MostClaims+1)}
	from := claim.Spec.DataSource
	return s, s.Name != "" && from != nil && from.Kind == "PersistentVolumeClaim" && slices.Contains(s.Sources, from.Name) &&
		claim.Name == ClaimName(from.Name, s.Name) && len(s.Sources) <= MostClaims &&
		len(slices.Compact(slices.Sorted(slices.Values(s.Sources)))) == len(s.Sources)
}

// Equal reports whether two claims describe the same snapshot.
func (s Snapshot) Equal(other Snapshot) bool {
	return s.Name == other.Name && slices.Equal(s.Sources, other.Sources)
}

// Claim returns the claim for the copy of one of the sources.
func (s Snapshot) Claim(source *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	claim := Clone(source, ClaimName(source.Name, s.Name))
	claim.Labels = map[string]string{Label: s.Name}
	claim.Annotations[Sources] = strings.Join(s.Sources, ",")
	return claim
}

// Clone returns a claim of the same class and size whose dataSource is the source.
func Clone(source *corev1.PersistentVolumeClaim, name string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: source.Namespace, Name: name, Annotations: map[string]string{SourceUID: string(UID(source))},
		},
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: source.Spec.StorageClassName, AccessModes: source.Spec.AccessModes,
			Resources:  source.Spec.Resources,
			DataSource: &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: source.Name},
		},
	}
}
