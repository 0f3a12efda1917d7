package podruntime

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// unusableClaim returns why a container should wait for one of its claims, as on a kubelet. A failed start would be
// final for some pods. This is no guard: [call.mounts] fails by itself in these cases.
func unusableClaim(want *runtimespec.Container, allocation string) error {
	allocations := filepath.Dir(allocation)
	for _, target := range slices.Sorted(maps.Keys(want.Volumes)) {
		var dir string
		switch v := want.Volumes[target]; {
		case v.Kind == runtimespec.VolumeShared && podmount.IsShared(v.Name):
			dir = mountdirs.Beside(allocations).Target(filepath.Base(allocation), v.Name)
		case v.Kind == runtimespec.VolumePersistent && validVolume.MatchString(v.Name):
			if dir = podfiles.Persistent(allocations, v.Name); dangles(dir) {
				return fmt.Errorf("volume %s is not mounted on this Nomad client", v.Name)
			}
		default:
			continue
		}
		if sub, ok := want.SubPaths[target]; ok && leaves(dir, sub.Path) {
			return subPathError(target, safedir.ErrOutside)
		}
	}
	return nil
}

func dangles(link string) bool {
	_, own := os.Lstat(link)
	_, target := os.Stat(link)
	return own == nil && target != nil
}

func leaves(volume, subPath string) bool {
	root, err := safedir.Open(volume)
	if err != nil {
		return false
	}
	defer root.Close()
	found, err := root.Resolve(subPath)
	if err == nil {
		found.Close()
	}
	return errors.Is(err, safedir.ErrOutside)
}
