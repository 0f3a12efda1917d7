package claimcheck

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Storage is a claim with the objects that decide where it can be mounted.
type Storage struct {
	Claim *corev1.PersistentVolumeClaim
	// Volume is nil until the claim names one. Until then, Class is its StorageClass, if it has one.
	Volume *corev1.PersistentVolume
	Class  *storagev1.StorageClass
	// Driver is nil unless the volume belongs to a CSI driver of the cluster that has a CSIDriver object.
	Driver *storagev1.CSIDriverSpec
}

// spec returns the volume that the claim has, or one like that which its CSI driver will create, or nil.
func (s Storage) spec() *corev1.PersistentVolumeSpec {
	if s.Volume != nil {
		return &s.Volume.Spec
	}
	if s.Class == nil || strings.Contains(s.Class.Provisioner, "/") { // the name of a CSI driver has no slash
		return nil
	}
	attributes := maps.Clone(s.Class.Parameters)
	maps.DeleteFunc(attributes, func(_, value string) bool { return strings.Contains(value, "${") }) // not known yet
	driver := s.Class.Provisioner
	if _, local := site.OfProvisioner(driver); local {
		driver = translate.CSIDriverHostVolume
	}
	return &corev1.PersistentVolumeSpec{
		AccessModes: s.Claim.Spec.AccessModes, Capacity: s.Claim.Spec.Resources.Requests,
		VolumeMode: s.Claim.Spec.VolumeMode, MountOptions: s.Class.MountOptions,
		PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
			Driver: driver, VolumeHandle: s.Claim.Name, VolumeAttributes: attributes,
		}},
	}
}

// Input returns the claim for a dry run of the translation.
func (s Storage) Input() translate.Claim {
	return translate.Claim{AccessModes: s.Claim.Spec.AccessModes, Volume: s.spec(), Driver: s.Driver}
}

// Kind says which machines can have a volume.
type Kind int

const (
	// Unknown is the kind of a claim whose volume an administrator, or a provisioner without CSI, has yet to create.
	Unknown Kind = iota
	// Own volumes exist only on Nomad.
	Own
	// Shared volumes are on NFS, or belong to a CSI driver of the cluster.
	Shared
	// HostPath is a path on whichever machine runs the pod.
	HostPath
	// Foreign volumes exist only for regular nodes.
	Foreign
)

// Kind returns the kind of the volume that the claim has or will get.
func (s Storage) Kind() Kind {
	pv := s.spec()
	if pv == nil {
		return Unknown
	}
	switch claimvolume.Of(pv).Kind {
	case claimvolume.Local, claimvolume.Host, claimvolume.NomadCSI:
		return Own
	case claimvolume.Shared:
		return Shared
	case claimvolume.Path:
		if pv.NodeAffinity == nil || s.Volume.Annotations[volume.AnnDynamicallyProvisioned] == "" {
			return HostPath
		}
	}
	return Foreign
}

// BothSides reports whether pods on regular nodes and on Nomad may use the claim at the same time. Nothing could keep a
// regular node from being the second writer of a volume that allows only one.
func (s Storage) BothSides() bool {
	modes := s.Claim.Spec.AccessModes
	return s.Kind() == Shared &&
		(slices.Contains(modes, corev1.ReadWriteMany) || len(modes) == 1 && modes[0] == corev1.ReadOnlyMany)
}
