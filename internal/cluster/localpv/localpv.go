// Package localpv reads and replaces the PersistentVolumes whose data is on one Nomad client.
package localpv

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Moving is the annotation with the ID of a move. No new pod starts with such a volume.
const Moving = translate.Domain + "/moving"

// MoveRecord returns the name of the [Note] that exists until the move with an ID has ended.
func MoveRecord(id string) string { return "nomad-kubelet-move-" + id }

// Client returns the ID of the Nomad client whose agent has created the volume, or "" for other volumes.
func Client(pv *corev1.PersistentVolume) string { return claimvolume.Of(&pv.Spec).Client }

// ClientTerm selects the Node of a client.
func ClientTerm(client string) corev1.NodeSelectorTerm { return term(nodelabels.ClientID, client) }

// Affinity selects the Node of a client, and the Nodes of the pools that contain it.
func Affinity(client string, pools []string) *corev1.VolumeNodeAffinity {
	return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{term(corev1.LabelHostname, pools...), ClientTerm(client)},
	}}
}

func term(key string, values ...string) corev1.NodeSelectorTerm {
	return corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{
		Key: key, Operator: corev1.NodeSelectorOpIn, Values: values,
	}}}
}

// Note returns a PersistentVolume that no claim can get. It keeps an annotation for the next leader, where no user of a
// namespace can forge it.
func Note(name, key string, value []byte) *corev1.PersistentVolume {
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{key: string(value)}},
		Spec: corev1.PersistentVolumeSpec{
			AccessModes:                   []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Capacity:                      corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1")},
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimRetain,
			// No claim has this UID.
			ClaimRef: &corev1.ObjectReference{Namespace: metav1.NamespaceSystem, Name: "none", UID: "none"},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: translate.CSIDriverHostVolume, VolumeHandle: name,
			}},
		},
	}
}
