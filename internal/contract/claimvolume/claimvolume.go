// Package claimvolume describes the volume of a claim. Only this package tells the kinds of PersistentVolumes apart.
package claimvolume

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/sharedvolume"
)

// AttributeClient is the volume attribute with the ID of the Nomad client that has the volume.
const AttributeClient = "nomad-kubelet.io/client"

// Kind says where the data of a volume is, and who mounts it.
type Kind int

const (
	// Unsupported is the kind of all other volumes, and of a claim without one.
	Unsupported Kind = iota
	// Path is a hostPath or local volume, on whichever machine runs the pod.
	Path
	// Local is a volume that the agent of one client has created.
	Local
	// Host is a host volume of Nomad.
	Host
	// NomadCSI is mounted by a CSI plugin of Nomad.
	NomadCSI
	// Shared is on NFS, or belongs to a CSI driver of the cluster. The agent mounts it.
	Shared
)

// Volume describes a PersistentVolume.
type Volume struct {
	Kind Kind
	// ID is the path, the name on the client or in Nomad, or the result of [sharedvolume.ID].
	ID string
	// Client is the ID of the Nomad client of a [Local] volume.
	Client string
	// ReadOnly is true if no pod can write through the claim.
	ReadOnly bool
}

// Of describes a volume, which may be nil. modes are the access modes of its claim, if they matter.
func Of(pv *corev1.PersistentVolumeSpec, modes ...corev1.PersistentVolumeAccessMode) (v Volume) {
	switch {
	case pv == nil:
		return v
	case pv.HostPath != nil:
		v.Kind, v.ID = Path, pv.HostPath.Path
	case pv.Local != nil:
		v.Kind, v.ID = Path, pv.Local.Path
	case sharedvolume.Is(pv):
		v.Kind, v.ID = Shared, sharedvolume.ID(pv)
	case pv.CSI == nil:
	case pv.CSI.Driver == sharedvolume.NomadDriver:
		v.Kind, v.ID = NomadCSI, pv.CSI.VolumeHandle
	case pv.CSI.VolumeAttributes[AttributeClient] != "":
		v.Kind, v.ID, v.Client = Local, pv.CSI.VolumeHandle, pv.CSI.VolumeAttributes[AttributeClient]
	default:
		v.Kind, v.ID = Host, pv.CSI.VolumeHandle
	}
	writable := func(m corev1.PersistentVolumeAccessMode) bool { return m != corev1.ReadOnlyMany }
	v.ReadOnly = pv.CSI != nil && pv.CSI.ReadOnly || pv.NFS != nil && pv.NFS.ReadOnly ||
		len(modes) > 0 && !slices.ContainsFunc(modes, writable)
	return v
}

// OnClient reports whether the volume is [Local] or a [Host] volume. Both have the same CSI driver.
func (v Volume) OnClient() bool { return v.Kind == Local || v.Kind == Host }

// ReadOnlyFor reports whether a pod can only read the volume, through one of its own volumes.
func (v Volume) ReadOnlyFor(source *corev1.Volume) bool {
	return v.ReadOnly || source.PersistentVolumeClaim != nil && source.PersistentVolumeClaim.ReadOnly
}
