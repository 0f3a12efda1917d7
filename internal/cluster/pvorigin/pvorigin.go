// Package pvorigin tells a PersistentVolume from its restored copy. Both have the same content, but the API server
// notes in managedFields who has written each field. The shared caches drop that, so read the object anew.
package pvorigin

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// ownManager is what the API server makes of the user agent of all releases.
const ownManager = "nomad-kubelet"

// Made reports whether nomad-kubelet has created this very object.
func Made(pv *corev1.PersistentVolume) bool {
	return slices.Contains(writers(pv, "f:spec", "f:csi", "f:volumeHandle"), ownManager)
}

// BoundHere reports whether the UID in claimRef is from nomad-kubelet or from Kubernetes' binder, not from a backup.
// The binder has other names in some distributions, but it always writes the phase, too.
func BoundHere(pv *corev1.PersistentVolume) bool {
	binders := append(writers(pv, "f:status", "f:phase"), ownManager)
	return slices.ContainsFunc(writers(pv, "f:spec", "f:claimRef", "f:uid"), func(manager string) bool {
		return slices.Contains(binders, manager)
	})
}

func writers(pv *corev1.PersistentVolume, path ...string) (managers []string) {
	for _, entry := range pv.ManagedFields {
		var fields map[string]any
		if data, err := json.Marshal(entry.FieldsV1); err != nil || json.Unmarshal(data, &fields) != nil {
			continue
		}
		if _, found, _ := unstructured.NestedFieldNoCopy(fields, path...); found {
			managers = append(managers, entry.Manager)
		}
	}
	return managers
}
