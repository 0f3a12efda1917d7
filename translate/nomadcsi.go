package translate

import (
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

// csiVolume requests a volume of Nomad's CSI plugins. Nomad mounts it. The agent checks the mount, and applies fsGroup.
func (b *builder) csiVolume(v *volume, c *Claim) {
	s := c.Volume.CSI
	if s.VolumeHandle == "" || strings.Contains(s.VolumeHandle, "${") {
		b.reject(v.field, "volumeHandle %q of the PersistentVolume is not the ID of a volume in Nomad", s.VolumeHandle)
		return
	}
	mode := nomadAccessMode(c)
	r := &api.VolumeRequest{
		Type: api.CSIVolumeTypeCSI, Source: s.VolumeHandle, AttachmentMode: string(api.CSIVolumeAttachmentModeFilesystem),
		AccessMode: string(mode), ReadOnly: mode == api.CSIVolumeAccessModeMultiNodeReader,
	}
	if s.FSType != "" || len(c.Volume.MountOptions) > 0 {
		r.MountOptions = &api.CSIMountOptions{FSType: s.FSType, MountFlags: c.Volume.MountOptions}
	}
	b.requestVolume(v, r)
	v.nomadMount = podmount.NomadID(s.VolumeHandle)
	b.awaitVolume(podmount.Volume{ID: v.nomadMount, Name: v.Name, ReadOnly: v.readOnly, Group: b.volumeGroup(v)})
}

// nomadAccessMode must not depend on the pod: Nomad stages a volume once for each mode, which CSI forbids, and the mode
// of the first user holds for all. Nomad gives a single-node volume to only one pod. So a volume that can have several
// writers is always requested that way, and the reservation enforces the mode of the claim.
func nomadAccessMode(c *Claim) api.CSIVolumeAccessMode {
	modes := slices.Concat(c.AccessModes, c.Volume.AccessModes)
	switch {
	case c.Volume.CSI.ReadOnly:
		return api.CSIVolumeAccessModeMultiNodeReader
	case slices.Contains(modes, corev1.ReadWriteMany):
		return api.CSIVolumeAccessModeMultiNodeMultiWriter
	case len(c.AccessModes) == 1 && c.AccessModes[0] == corev1.ReadOnlyMany:
		return api.CSIVolumeAccessModeMultiNodeReader
	}
	return api.CSIVolumeAccessModeSingleNodeWriter
}
