package translate

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func (b *builder) imageVolume(v *volume) {
	switch {
	case v.Image.Reference == "":
		b.reject(v.field+".image.reference", "is required")
	case b.runtime.Driver == DriverMock:
	case !b.hasInputs():
		b.reject(v.field+".image", "requires job layout 2: upgrade the Nomad clients")
	default:
		v.readOnly, v.mustExist = true, true
		v.mounted = &runtimespec.Volume{Name: v.Name, Kind: runtimespec.VolumeImage}
	}
}

// imageVolumes returns the image volumes that a container mounts.
func (b *builder) imageVolumes(c *container) (all []inputs.ImageVolume) {
	seen := map[string]bool{}
	for _, m := range c.VolumeMounts {
		if v := b.volumes[m.Name]; v != nil && v.Image != nil && !seen[m.Name] {
			seen[m.Name] = true
			b.requireCurrentClient()
			image := inputs.Image{Name: v.Image.Reference, Policy: inputs.Policy(v.Image.PullPolicy)}
			all = append(all, inputs.ImageVolume{Name: v.Name, Image: image})
		}
	}
	return all
}
