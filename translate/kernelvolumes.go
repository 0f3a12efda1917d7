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
	// anywhere has the mounts with a subPathExpr.
	anywhere volumePart
}

type volumePart struct {
	users, writers []*container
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
		if b.sandboxed() {
			b.noteUnshared(&b.pod.Spec.Volumes[i], all)
		}
	}
}

func (v *volumeParts) add(c *container, m *corev1.VolumeMount) {
	p := v.bySubPath[partOf(m)]
	if m.SubPathExpr != "" {
		v.opaque, p = true, &v.anywhere
	} else if p == nil {
		p = &volumePart{}
		v.bySubPath[partOf(m)] = p
	}
	once := func(list []*container) []*container {
		if len(list) > 0 && list[len(list)-1] == c {
			return list
		}
		return append(list, c)
	}
	if p.users = once(p.users); !m.ReadOnly {
		p.writers = once(p.writers)
	}
}

// meetOnClient reports whether two of the chosen containers can have one of the client's files at the same time.
func (v *volumeParts) meetOnClient(all []*container, chosen func(*volumePart) []*container) bool {
	meet := func(sub string) bool {
		reach := map[*container]int64{}
		add := func(p *volumePart) {
			if p != nil && p.held == "" {
				for _, c := range chosen(p) {
					reach[c] = 1
				}
			}
		}
		add(&v.anywhere)
		for add(v.bySubPath[sub]); sub != path.Dir(sub); add(v.bySubPath[sub]) {
			sub = path.Dir(sub)
		}
		return len(reach) > 1 && peak(all, func(c *container) int64 { return reach[c] }) > 1
	}
	return meet(".") || slices.ContainsFunc(sortedKeys(v.bySubPath), meet)
}

// planVolume chooses the parts that the kernel holds.
func (b *builder) planVolume(v *corev1.Volume) {
	parts, pod := b.kernel.parts[v.Name], &b.kernel.pod
	if v.EmptyDir == nil || parts.opaque {
		return
	}
	overlaps, inMemory := parts.overlaps(), v.EmptyDir.Medium == corev1.StorageMediumMemory
	for _, sub := range sortedKeys(parts.bySubPath) {
		if p := parts.bySubPath[sub]; !overlaps[sub] && (b.inVM() && inMemory || b.sandboxed() && p.concurrent()) {
			p.held = fmt.Sprint("volume-", len(pod.Held))
			pod.Held = append(pod.Held, podkernel.Volume{Name: p.held, OnDisk: !inMemory, Options: b.heldOptions(v.EmptyDir, inMemory)})
		}
	}
}

// noteUnshared warns of a volume that the containers of a sandbox get as separate file systems. For an append, gVisor
// reads the size of the client's file, and then writes there.
func (b *builder) noteUnshared(v *corev1.Volume, all []*container) {
	chosen := func(p *volumePart) []*container { return p.writers }
	if v.EmptyDir != nil {
		chosen = func(p *volumePart) []*container { return p.users }
	} else if ClaimName(b.pod, v) == "" && v.NFS == nil && v.CSI == nil {
		return
	}
	if b.kernel.parts[v.Name].meetOnClient(all, chosen) {
		b.note("spec.volumes["+v.Name+"]", "in gVisor, the containers share no locks, sockets and FIFOs in it, and lose data "+
			"if they append to one file at the same time: give each writer its own file, or use a VM pod, or an emptyDir "+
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
	all := map[string]podkernel.Share{}
	for at, m := range visibleMounts(c) {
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
	case len(whole.writers) > 0 && !v.readOnly && v.subdir == "": // so the guest gets no more than one of its containers has
		return podkernel.Share{Name: v.Name, Whole: true, Writable: true}, true
	}
	writable := !v.readOnly && (len(own.writers) > 0 || !m.ReadOnly)
	return podkernel.Share{Name: path.Join(v.Name, m.SubPath), Writable: writable}, m.SubPathExpr == ""
}
