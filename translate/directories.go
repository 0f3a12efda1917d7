package translate

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

// pathTree is a directory with the directories below it.
type pathTree struct{ below map[string]*pathTree }

// add adds a path, unless count would pass its limit. It returns the path's last directory.
func (t *pathTree) add(dir string, count *int) *pathTree {
	for name := range strings.SplitSeq(dir, "/") {
		if name == "" || name == "." || limits.Directories.Check(*count) != nil {
			continue
		}
		if t.below == nil {
			t.below = map[string]*pathTree{}
		}
		if t.below[name] == nil {
			t.below[name] = &pathTree{}
			*count++
		}
		t = t.below[name]
	}
	return t
}

// checkDirectories returns false if the volumes of files need too many directories, which are in the client's memory.
// A subPath and the mount point of another volume count, because the runtime creates the missing ones.
func (b *builder) checkDirectories() bool {
	volumes, n := map[string]*pathTree{}, 0
	for i := range b.pod.Spec.Volumes {
		v := &b.pod.Spec.Volumes[i]
		if v.ConfigMap == nil && v.Secret == nil && v.DownwardAPI == nil && v.Projected == nil {
			continue
		}
		volumes[v.Name] = &pathTree{}
		for _, file := range itemPaths(&v.VolumeSource) {
			volumes[v.Name].add(path.Dir(file), &n)
		}
		if !b.within("spec.volumes["+v.Name+"]", limits.Directories, n) {
			return false
		}
	}
	for _, c := range b.containers() {
		addMounts(c.VolumeMounts, volumes, &n)
		if !b.within(c.path+".volumeMounts", limits.Directories, n) {
			return false
		}
	}
	return true
}

// addMounts adds the directories that the mounts of a container need in the volumes of files.
func addMounts(mounts []corev1.VolumeMount, volumes map[string]*pathTree, count *int) {
	type place struct {
		prefix string
		source *pathTree // nil for other volumes
	}
	var all, above []place
	for _, m := range mounts {
		p := place{prefix: path.Clean("/"+m.MountPath) + "/"}
		if v := volumes[m.Name]; v != nil {
			p.source = v.add(m.SubPath, count)
		}
		all = append(all, p)
	}
	// In this order, each mount is followed by those below it.
	slices.SortFunc(all, func(a, b place) int { return strings.Compare(a.prefix, b.prefix) })
	for _, p := range all {
		for len(above) > 0 && !strings.HasPrefix(p.prefix, above[len(above)-1].prefix) {
			above = above[:len(above)-1]
		}
		if last := len(above) - 1; last >= 0 && above[last].source != nil {
			above[last].source.add(p.prefix[len(above[last].prefix):], count)
		}
		above = append(above, p)
	}
}

// itemPaths returns the paths that the spec gives to the files of a volume. A key by itself has no directory.
func itemPaths(s *corev1.VolumeSource) (paths []string) {
	add := func(keys []corev1.KeyToPath, fields []corev1.DownwardAPIVolumeFile) {
		for _, k := range keys {
			paths = append(paths, k.Path)
		}
		for _, f := range fields {
			paths = append(paths, f.Path)
		}
	}
	add(firstSet(s.ConfigMap).Items, nil)
	add(firstSet(s.Secret).Items, firstSet(s.DownwardAPI).Items)
	for _, p := range firstSet(s.Projected).Sources {
		add(firstSet(p.ConfigMap).Items, nil)
		add(firstSet(p.Secret).Items, firstSet(p.DownwardAPI).Items)
		paths = append(paths, firstSet(p.ServiceAccountToken).Path, firstSet(p.ClusterTrustBundle).Path)
	}
	return paths
}
