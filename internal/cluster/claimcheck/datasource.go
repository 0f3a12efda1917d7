package claimcheck

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// foreignSource reports whether a claim has a source other than a claim of its own namespace. The API server copies
// such a claim from dataSourceRef to dataSource, but only after admission.
func foreignSource(claim *corev1.PersistentVolumeClaimSpec) bool {
	foreign := func(group *string, kind string) bool {
		return ptr.Deref(group, "") != "" || kind != "PersistentVolumeClaim"
	}
	source, ref := claim.DataSource, claim.DataSourceRef
	return source != nil && source.Name != "" && foreign(source.APIGroup, source.Kind) ||
		ref != nil && ref.Name != "" && (foreign(ref.APIGroup, ref.Kind) || ref.Namespace != nil)
}
