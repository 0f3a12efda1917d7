package localpv

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// Place is where the data of a volume is: the ID of a client, and the volume's handle.
type Place struct{ Client, Volume string }

// PlaceOf returns the place that a PersistentVolume names, or the zero value unless it is local.
func PlaceOf(pv *corev1.PersistentVolume) Place {
	if v := claimvolume.Of(&pv.Spec); v.Kind == claimvolume.Local {
		return Place{v.Client, v.ID}
	}
	return Place{}
}

// Data is a volume that a client has listed.
type Data struct {
	Client string
	volumeapi.Stored
}

// Place returns where the data is.
func (d Data) Place() Place { return Place{d.Client, d.Volume} }

// A Survey has what some clients have listed. The zero value is empty.
type Survey struct {
	heard map[string]bool
	data  map[Place]Data
}

// Add adds all volumes of a client.
func (s *Survey) Add(client string, volumes []volumeapi.Stored) {
	if s.heard == nil {
		s.heard, s.data = map[string]bool{}, map[Place]Data{}
	}
	s.heard[client] = true
	for _, v := range volumes {
		s.data[Place{client, v.Volume}] = Data{client, v}
	}
}

// Has reports whether the client has listed the volume.
func (s *Survey) Has(p Place) bool { _, ok := s.data[p]; return ok }

// At returns the volume at a place, if the client has listed it.
func (s *Survey) At(p Place) (_ Data, listed bool) { d, ok := s.data[p]; return d, ok }

// Lacks reports whether the client has listed its volumes, and this is none of them.
func (s *Survey) Lacks(p Place) bool { return s.heard[p.Client] && !s.Has(p) }

// Without returns the data that none of the PersistentVolumes names, sorted by client and handle.
func (s *Survey) Without(volumes []corev1.PersistentVolume) []Data {
	rest := maps.Clone(s.data)
	for i := range volumes {
		delete(rest, PlaceOf(&volumes[i]))
	}
	return slices.SortedFunc(maps.Values(rest), func(a, b Data) int {
		return cmp.Or(cmp.Compare(a.Client, b.Client), cmp.Compare(a.Volume, b.Volume))
	})
}

// Doomed reports whether the data of a PersistentVolume is about to be deleted, or just was.
func Doomed(pv *corev1.PersistentVolume) bool {
	return pv.Status.Phase != corev1.VolumeBound && pv.DeletionTimestamp != nil ||
		pv.Status.Phase == corev1.VolumeReleased &&
			pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
}

// LabelOf returns the label for the data of a local PersistentVolume, or the zero value if it has had no claim.
func LabelOf(pv *corev1.PersistentVolume, cluster string, kubernetes types.UID) volumeapi.Label {
	claim, attributes := pv.Spec.ClaimRef, pv.Spec.CSI.VolumeAttributes
	if claim == nil || claim.UID == "" {
		return volumeapi.Label{}
	}
	return volumeapi.Label{
		Cluster: cluster, Namespace: claim.Namespace, Claim: claim.Name, UID: claim.UID,
		Kubernetes: kubernetes, PersistentVolume: pv.UID,
		VMDefinition: attributes[vmdefinition.Attribute], VMCPU: attributes[vmdefinition.CPUAttribute],
	}
}

// RestoreAttributes puts what a label remembers back into the attributes of a volume.
func RestoreAttributes(attributes map[string]string, l volumeapi.Label) {
	saved := map[string]string{vmdefinition.Attribute: l.VMDefinition, vmdefinition.CPUAttribute: l.VMCPU}
	for key, value := range saved {
		if attributes[key] = value; value == "" {
			delete(attributes, key)
		}
	}
}
