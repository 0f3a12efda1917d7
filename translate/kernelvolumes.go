package translate

import (
	"fmt"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Containers share the sockets, FIFOs and locks of a volume only if it is one file system in their kernel. A VM gets
// each volume once for that. gVisor cannot do that with the client's files, so it holds such an emptyDir itself.

// volumeParts has the mounts of one volume.
type volumeParts struct {
	// bySubPath has the key "." for the whole volume.
	bySubPath map[string]*volumePart
	// opaque is true if the client must have the files, or if a subPathExpr can select any of them.
	opaque bool
}

type volumePart struct {
	users   []*container
	writers int
	// held is the name of the part among [podkernel.Pod.Held], or empty.
	held string
}

func partOf(m *corev1.VolumeMount) string { return path.Clean(m.SubPath) }

// overlaps reports whether a part is inside another one, or contains one.
func (v *volumeParts) overlaps() map[string]bool {
	found := map[string]bool{}
	for sub := range v.bySubPath {
		for above := sub; above != path.Dir(above); {
			if above = path.Dir(above); v.bySubPath[above] != nil {
				found[sub], found[above] = true, true
			}
		}
	}
	return found
}

// concurrent reports whether two of the users can run at the same time.
func (p *volumePart) concurrent() bool { return peak(p.users, func(*container) int64 { return 1 }) > 1 }

func (b *builder) planVolumes(all []*container) {
	parts := map[string]*volumeParts{}
	for _, v := range b.pod.Spec.Volumes {
		parts[v.Name] = &volumeParts{bySubPath: map[string]*volumePart{}}
	}
	for _, c := range all {
		for _, e := range c.Env {
			if v := parts[firstSet(firstSet(e.ValueFrom).FileKeyRef).VolumeName]; v != nil {
				v.opaque = true
			}
		}
		for i := range c.VolumeMounts {
			if m := &c.VolumeMounts[i]; parts[m.Name] != nil {
				parts[m.Name].add(c, m)
			}
		}
	}
	b.kernel.parts = parts
	for i := range b.pod.Spec.Volumes {
		b.planVolume(&b.pod.Spec.Volumes[i])
	}
}

func (v *volumeParts) add(c *container, m *corev1.VolumeMount) {
	if m.SubPathExpr != "" {
		v.opaque = true
		return
	}
	p := v.bySubPath[partOf(m)]
	if p == nil {
		p = &volumePart{}
		v.bySubPath[partOf(m)] = p
	}
	if len(p.users) == 0 || p.users[len(p.users)-1] != c {
		p.users = append(p.users, c)
	}
	if !m.ReadOnly {
		p.writers++
	}
}

// planVolume chooses the parts that the kernel holds.
func (b *builder) planVolume(v *corev1.Volume) {
	parts, pod, field := b.kernel.parts[v.Name], &b.kernel.pod, "spec.volumes["+v.Name+"]"
	overlaps, unshared := parts.overlaps(), false
	inMemory := v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumMemory
	for _, sub := range sortedKeys(parts.bySubPath) {
		p := parts.bySubPath[sub]
		switch wanted := b.inVM() && inMemory || b.sandboxed() && p.concurrent(); {
		case !wanted:
		case v.EmptyDir == nil || parts.opaque || overlaps[sub]:
			unshared = unshared || b.sandboxed() && (v.EmptyDir != nil || p.writers > 1 && ClaimName(b.pod, v) != "")
		default:
			p.held = fmt.Sprint("volume-", len(pod.Held))
			pod.Held = append(pod.Held, podkernel.Volume{Name: p.held, OnDisk: !inMemory, Options: b.heldOptions(v.EmptyDir, inMemory)})
		}
	}
	if unshared {
		b.note(field, "in gVisor, the containers share its files, but not their locks, sockets and FIFOs: use an emptyDir "+
			"without subPathExpr, fileKeyRef and overlapping subPaths")
	}
}

// heldOptions gives a tmpfs the mode and the group that the volume would have on the client.
func (b *builder) heldOptions(v *corev1.EmptyDirVolumeSource, inMemory bool) string {
	mode, rest := 0o777, ""
	if group := b.fsGroup(); group != nil {
		mode, rest = mode|0o2000, fmt.Sprint(",gid=", *group)
	}
	if inMemory {
		size := b.kernel.pod.MemoryMB * mebi
		if v.SizeLimit != nil && v.SizeLimit.Sign() > 0 {
			size = min(size, v.SizeLimit.Value())
		}
		if mode |= 0o1000; size < unlimitedMemory*mebi {
			rest += fmt.Sprint(",size=", size)
		}
	}
	return fmt.Sprintf("mode=%o%s", mode, rest)
}

// shares returns how the mounts of a container reach its kernel.
func (b *builder) shares(c *container) map[string]podkernel.Share {
	all, taken := map[string]podkernel.Share{}, map[string]bool{}
	for i := range c.VolumeMounts {
		m := &c.VolumeMounts[i]
		at := path.Clean("/" + m.MountPath)
		if taken[at] { // one mount would get the other's right to write
			b.reject(c.path+".volumeMounts["+m.MountPath+"].mountPath", "another mount also has the path %s: remove one", at)
		}
		taken[at] = true
		if share, shared := b.share(m); shared {
			all[at] = share
		}
	}
	return all
}

func (b *builder) share(m *corev1.VolumeMount) (_ podkernel.Share, shared bool) {
	v, parts := b.volumes[m.Name], b.kernel.parts[m.Name]
	if v == nil || parts == nil {
		return podkernel.Share{}, false
	}
	own, whole := firstSet(parts.bySubPath[partOf(m)]), firstSet(parts.bySubPath["."])
	switch kind := firstSet(v.mounted).Kind; {
	case own.held != "" && m.SubPathExpr == "":
		return podkernel.Share{Name: own.held, Held: true, Writable: true}, true
	case !b.inVM() || slices.Contains([]runtimespec.VolumeKind{runtimespec.VolumeFiles, runtimespec.VolumeImage}, kind):
		return podkernel.Share{}, false
	case whole.writers > 0 && !v.readOnly && v.subdir == "": // so the guest gets no more than one of its containers has
		return podkernel.Share{Name: v.Name, Whole: true, Writable: true}, true
	}
	writable := !v.readOnly && (own.writers > 0 || !m.ReadOnly)
	return podkernel.Share{Name: path.Join(v.Name, m.SubPath), Writable: writable}, m.SubPathExpr == ""
}
