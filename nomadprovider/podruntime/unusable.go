package podruntime

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// unusableClaim returns why a container should wait for one of its claims, as on a kubelet. A failed start would be
// final for some pods. This is no guard: [call.mounts] fails by itself in these cases.
func unusableClaim(want *runtimespec.Container, in *inputs.Container, docker []mount) error {
	allocation := filepath.Dir(taskDir(docker))
	allocations := filepath.Dir(allocation)
	claims := slices.Clone(docker)
	for _, target := range slices.Sorted(maps.Keys(want.Volumes)) {
		var dir string
		v := want.Volumes[target]
		switch {
		case v.Kind == runtimespec.VolumeShared && podmount.IsShared(v.Name):
			dir = mountdirs.Beside(allocations).Target(filepath.Base(allocation), v.Name)
		case v.Kind == runtimespec.VolumePersistent && validVolume.MatchString(v.Name):
			dir = podfiles.Persistent(allocations, v.Name)
			if _, err := os.Stat(dir); err != nil {
				return fmt.Errorf("volume %s is missing or not mounted on this Nomad client: run nomad-kubelet volume list",
					v.Name)
			}
		default:
			continue
		}
		if sub, ok := want.SubPaths[target]; ok && errors.Is(findSubPath(dir, sub.Path), safedir.ErrOutside) {
			return subPathError(target, safedir.ErrOutside)
		}
		claims = append(claims, bind(dir, target, v.ReadOnly))
	}
	for _, m := range claims {
		sub := want.SubPaths[m.Destination].Path
		if in != nil && len(want.FileValues) == 0 { // the values from files come later
			sub = path.Join(sub, in.SubPaths[m.Destination])
		}
		if sub != "" && !strings.Contains(sub, runtimespec.PodAddress) && lacksSubPath(m, want, sub) {
			return subPathError(m.Destination, errReadOnlySubPath)
		}
	}
	return nil
}

// findSubPath returns why a path is not in a volume. It leaves an unusable volume to the mount.
func findSubPath(volume, subPath string) error {
	root, err := safedir.Open(volume)
	if err != nil {
		return nil
	}
	defer root.Close()
	found, err := root.Resolve(subPath)
	if err == nil {
		found.Close()
	}
	return err
}
