package translate

import (
	"fmt"
	"math"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Containers share the sockets, FIFOs and locks of a volume only if it is one file system in their kernel. A VM gets
// each volume once for that. gVisor cannot do that with the client's files, so it holds such an emptyDir itself.

// volumeParts has the mounts of one volume, or of all volumes with one claim or NFS directory.
type volumeParts struct {
	// name is that of the first of these volumes.
	name string
	// bySubPath has the key "." for the whole volume.
	bySubPath map[string]*volumePart
	// opaque is true if the client must have the files, or if a subPathExpr can select any of them.
	opaque bool
	// anywhere has the mounts with a subPathExpr.
	anywhere volumePart
}

type volumePart struct {
	// users and writers have a container once for each of its mounts.
	users, writers []*container
	// held is the name of the part among [podkernel.Pod.Held], or empty.
	held string
}

func partOf(m *corev1.VolumeMount) string { return path.Clean(m.SubPath) }

// walk visits the parts, each after those that contain it. depth is the number of those.
func (v *volumeParts) walk(visit func(p *volumePart, depth int)) {
	byPrefix := map[string]*volumePart{}
	for sub, p := range v.bySubPath {
		byPrefix[strings.TrimPrefix(sub+"/", "./")] = p
	}
	var above []string
	for _, prefix := range sortedKeys(byPrefix) {
		for len(above) > 0 && !strings.HasPrefix(prefix, above[len(above)-1]) {
			above = above[:len(above)-1]
		}
		visit(byPrefix[prefix], len(above))
		above = append(above, prefix)
	}
}

// overlaps reports whether a part is inside another one, or contains one.
func (v *volumeParts) overlaps() map[*volumePart]bool {
	found := map[*volumePart]bool{}
	var outermost *volumePart
	v.walk(func(p *volumePart, depth int) {
		if depth == 0 {
			outermost = p
		} else {
			found[p], found[outermost] = true, true
		}
	})
	return found
}

// startSpan sums up some containers by their places in the start order.
type startSpan struct {
	// staying is the first one that still runs when later ones start.
	staying, last int
}

func spanOf(list []*container) startSpan {
	s := startSpan{staying: math.MaxInt, last: -1}
	for _, c := range list {
		if s.last = max(s.last, c.index); !c.init || c.sidecar {
			s.staying = min(s.staying, c.index)
		}
	}
	return s
}

// meets reports whether a container of s can run at the same time as another one of t.
func (s startSpan) meets(t startSpan) bool { return s.staying < t.last || t.staying < s.last }

// concurrent reports whether two of the users can run at the same time.
func (p *volumePart) concurrent() bool { s := spanOf(p.users); return s.meets(s) }

// storageOf returns what a volume has in common with the pod's other volumes that have the same files.
func storageOf(pod *corev1.Pod, v *corev1.Volume) string {
	if claim := ClaimName(pod, v); claim != "" {
		return "claim " + claim
	} else if v.NFS != nil {
		return "nfs " + v.NFS.Server + ":" + path.Clean(v.NFS.Path)
	}
	return "volume " + v.Name
}

func (b *builder) planVolumes(all []*container) {
	parts, byStorage, readOnly := map[string]*volumeParts{}, map[string]*volumeParts{}, readOnlyVolumes(b.pod)
	for _, v := range b.pod.Spec.Volumes {
		storage := storageOf(b.pod, &v)
		if byStorage[storage] == nil {
			byStorage[storage] = &volumeParts{name: v.Name, bySubPath: map[string]*volumePart{}}
		}
		parts[v.Name] = byStorage[storage]
	}
	for _, c := range all {
		for _, e := range c.Env {
			if v := parts[firstSet(firstSet(e.ValueFrom).FileKeyRef).VolumeName]; v != nil {
				v.opaque = true
			}
		}
		for i := range c.VolumeMounts {
			if m := &c.VolumeMounts[i]; parts[m.Name] != nil {
				parts[m.Name].add(c, m, !m.ReadOnly && !readOnly[m.Name])
			}
		}
	}
	b.kernel.parts = parts
	for i := range b.pod.Spec.Volumes {
		if v := &b.pod.Spec.Volumes[i]; parts[v.Name].name == v.Name {
			b.planVolume(v)
		}
	}
}

func (v *volumeParts) add(c *container, m *corev1.VolumeMount, writes bool) {
	p := v.bySubPath[partOf(m)]
	if m.SubPathExpr != "" {
		v.opaque, p = true, &v.anywhere
	} else if p == nil {
		p = &volumePart{}
		v.bySubPath[partOf(m)] = p
	}
	if p.users = append(p.users, c); writes {
		p.writers = append(p.writers, c)
	}
}

// takesWrites reports whether a volume is of a type in which containers can write.
func (b *builder) takesWrites(v *corev1.Volume) bool {
	return v.EmptyDir != nil || ClaimName(b.pod, v) != "" || v.NFS != nil || v.CSI != nil
}

// exportsWhole reports whether a VM gets a volume as one file system. One of its containers must be able to write all of
// it, so that the guest gets no more than the spec grants.
func (b *builder) exportsWhole(name string) bool {
	return b.inVM() && len(firstSet(b.kernel.parts[name].bySubPath["."]).writers) > 0 && firstSet(b.volumes[name]).subdir == ""
}

// planVolume chooses the parts that the kernel holds.
func (b *builder) planVolume(v *corev1.Volume) {
	parts, pod := b.kernel.parts[v.Name], &b.kernel.pod
	if v.EmptyDir == nil || parts.opaque {
		return
	}
	overlaps, inMemory := parts.overlaps(), v.EmptyDir.Medium == corev1.StorageMediumMemory
	for _, sub := range sortedKeys(parts.bySubPath) {
		if p := parts.bySubPath[sub]; !overlaps[p] && (b.inVM() && inMemory || b.sandboxed() && p.concurrent()) {
			p.held = fmt.Sprint("volume-", len(pod.Held))
			pod.Held = append(pod.Held, podkernel.Volume{Name: p.held, OnDisk: !inMemory, Options: b.heldOptions(v.EmptyDir, inMemory)})
		}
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
	own := firstSet(parts.bySubPath[partOf(m)])
	switch kind := firstSet(v.mounted).Kind; {
	case own.held != "" && m.SubPathExpr == "":
		return podkernel.Share{Name: own.held, Held: true, Writable: true}, true
	case !b.inVM() || slices.Contains([]runtimespec.VolumeKind{runtimespec.VolumeFiles, runtimespec.VolumeImage}, kind):
		return podkernel.Share{}, false
	case b.exportsWhole(m.Name) && !v.readOnly:
		return podkernel.Share{Name: parts.name, Whole: true, Writable: true}, true
	}
	writable := !v.readOnly && (len(own.writers) > 0 || !m.ReadOnly)
	return podkernel.Share{Name: path.Join(parts.name, m.SubPath), Writable: writable}, m.SubPathExpr == ""
}
