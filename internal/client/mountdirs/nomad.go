package mountdirs

import (
	"errors"

	"github.com/moby/sys/mountinfo"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

// ErrNoNomadMount means that Nomad has not mounted a volume yet, or has unmounted it.
var ErrNoNomadMount = errors.New("the CSI plugin of Nomad has not mounted the volume")

// NomadTarget returns where Nomad has mounted the volume with a [podmount.NomadID] for an allocation.
func NomadTarget(allocation, id string) (string, error) {
	found, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) {
		handle, ok := assume.CSIVolumeAt(m.Mountpoint, allocation)
		ok = ok && podmount.NomadID(handle) == id
		return !ok, ok
	})
	if err != nil {
		return "", err
	}
	if len(found) == 0 {
		return "", ErrNoNomadMount
	}
	return found[0].Mountpoint, nil
}
