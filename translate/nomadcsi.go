package translate

import (
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
)

// csiVolume requests a volume of Nomad's CSI plugins.
func (b *builder) csiVolume(v *volume, c *Claim) {
	v.csi = true
	s := c.Volume.CSI
	r := &api.VolumeRequest{Type: api.CSIVolumeTypeCSI, Source: s.VolumeHandle, ReadOnly: v.readOnly,
		AttachmentMode: string(api.CSIVolumeAttachmentModeFilesystem),
		AccessMode:     string(api.CSIVolumeAccessModeSingleNodeWriter)}
	switch {
	case v.readOnly:
		r.AccessMode = string(api.CSIVolumeAccessModeMultiNodeReader)
	case slices.Contains(c.AccessModes, corev1.ReadWriteMany):
		r.AccessMode = string(api.CSIVolumeAccessModeMultiNodeMultiWriter)
	}
	if s.FSType != "" || len(c.Volume.MountOptions) > 0 {
		r.MountOptions = &api.CSIMountOptions{FSType: s.FSType, MountFlags: c.Volume.MountOptions}
	}
	b.requestVolume(v, r)
}
