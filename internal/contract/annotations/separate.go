package annotations

import (
	"slices"
	"strings"
)

// SeparateFiles says in which volumes no writer of the pod has a file in common with another writer. Such writers need
// not share locks. Its value has the names of the volumes with commas between them, or is [AllVolumes].
const SeparateFiles = "nomad-kubelet.io/separate-files"

// AllVolumes is a value of [SeparateFiles].
const AllVolumes = "true"

// SeparateVolumes returns the items of [SeparateFiles].
func SeparateVolumes(all map[string]string) (volumes []string) {
	if value, set := all[SeparateFiles]; set {
		for name := range strings.SplitSeq(value, ",") {
			volumes = append(volumes, strings.TrimSpace(name))
		}
	}
	return volumes
}

// Separate returns a function that reports whether [SeparateFiles] includes a volume.
func Separate(all map[string]string) func(volume string) bool {
	volumes := SeparateVolumes(all)
	slices.Sort(volumes)
	return func(volume string) bool {
		_, named := slices.BinarySearch(volumes, volume)
		return named || all[SeparateFiles] == AllVolumes
	}
}
