package translate

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
)

// Two writers that have one file in separate file systems both get its lock, and no call fails. For an append, gVisor
// reads the size of the client's file, and then writes there. A VM has a copy of a mapped page for each file system. So
// two such writers are rejected. Package reservation keeps the writers of other pods away.

// kernelWriters checks who writes to the volumes of a pod with its own kernel.
type kernelWriters struct{ *builder }

const separateFilesField = "metadata.annotations[" + annotations.SeparateFiles + "]"

// checkSeparateFiles rejects a value of the annotation that would have no effect.
func (b kernelWriters) checkSeparateFiles() {
	named := annotations.SeparateVolumes(b.pod.Annotations)
	if len(named) > 0 && b.runtime.Driver == DriverQemu {
		b.reject(separateFilesField, "a VM is always the only writer of its claims: remove it")
		return
	}
	if b.pod.Annotations[annotations.SeparateFiles] == annotations.AllVolumes {
		return
	}
	known := map[string]bool{}
	for _, v := range b.pod.Spec.Volumes {
		known[v.Name] = true
	}
	if i := slices.IndexFunc(named, func(name string) bool { return !known[name] }); i >= 0 {
		b.reject(separateFilesField, "the pod has no volume %.80q: write names of volumes with commas between them, or %q",
			named[i], annotations.AllVolumes)
	}
}

// separateParts returns the volumes whose writers have their own files.
func (b kernelWriters) separateParts() map[*volumeParts]bool {
	plan, named, found := b.kernelPlan(), annotations.Separate(b.pod.Annotations), map[*volumeParts]bool{}
	for name, parts := range plan.parts {
		found[parts] = found[parts] || named(name)
	}
	return found
}

// An audience selects those users of a part that have the client's files.
type audience func(*volumePart) []*container

func usersOnClient(p *volumePart) []*container {
	if p.held != "" {
		return nil
	}
	return p.users
}

func writersOnClient(p *volumePart) []*container {
	if p.held != "" {
		return nil
	}
	return p.writers
}

// checkWriters rejects the volumes of a pod with its own kernel whose writers would share no locks.
func (b kernelWriters) checkWriters() {
	separate := b.separateParts()
	for i := range b.pod.Spec.Volumes {
		v := &b.pod.Spec.Volumes[i]
		parts, field := b.kernel.parts[v.Name], "spec.volumes["+v.Name+"]"
		if parts.name != v.Name || separate[parts] || b.readOnlyStorage(v) {
			continue
		}
		reject := func(problem, fix string) {
			b.reject(field, "%s: %s. If each writer has its own files, add %s to the annotation %s",
				problem, fix, v.Name, annotations.SeparateFiles)
		}
		const lose = " would share no locks, and lose data in a common file"
		switch meet := b.meetApart(v, writersOnClient); {
		case v.NFS != nil && parts.written():
			reject("as writers of this directory, "+b.kernelKind()+" and other pods"+lose,
				"use a claim, which then has one writer, or set readOnly")
		case meet && b.inVM():
			reject("in a VM pod, two writers with a subPathExpr or with nested subPaths"+lose,
				"give all the same subPath, or let one container mount the whole volume, or set readOnly on all mounts but one")
		case meet && v.EmptyDir != nil:
			reject("in a sandbox, two writers of an emptyDir with a subPathExpr, nested subPaths or a fileKeyRef"+lose,
				"give all the same subPath or separate ones, or set readOnly on all mounts but one")
		case meet:
			reject("in a sandbox, two containers that write to it"+lose,
				"set readOnly on all mounts but one, or give them separate subPaths, or use an emptyDir or a VM pod")
		case b.writesTwice(v):
			reject("in "+b.kernelKind()+", two mounts of one container"+lose,
				"set readOnly on all mounts but one, or give them separate subPaths without subPathExpr")
		case v.EmptyDir != nil && b.meetApart(v, usersOnClient):
			b.note(field, "in %s, the containers share no locks, sockets and FIFOs in it: give all the same subPath, "+
				"without subPathExpr and fileKeyRef", b.kernelKind())
		}
	}
}

// readOnlyStorage reports whether the access modes of a claim, or its PersistentVolume, let no mount write.
func (b kernelWriters) readOnlyStorage(v *corev1.Volume) bool {
	c := b.in.Claims[ClaimName(b.pod, v)]
	return claimvolume.Of(new(firstSet(c.Volume)), c.AccessModes...).ReadOnly
}

// written reports whether a container can write to some part.
func (v *volumeParts) written() bool {
	for _, p := range v.bySubPath {
		if len(p.writers) > 0 {
			return true
		}
	}
	return len(v.anywhere.writers) > 0
}

// meetApart reports whether two containers can have one file of a volume at the same time, in separate file systems. In
// gVisor, each mount of the client's files is one. In a VM, each subPath is one, and each mount with a subPathExpr.
func (b kernelWriters) meetApart(v *corev1.Volume, of audience) bool {
	if !b.takesWrites(v) || b.exportsWhole(v.Name) {
		return false
	}
	parts := b.kernel.parts[v.Name]
	anywhere := spanOf(of(&parts.anywhere))
	found, reach := anywhere.meets(anywhere), []startSpan{anywhere}
	parts.walk(func(p *volumePart, depth int) {
		own, above := spanOf(of(p)), reach[depth]
		found = found || own.meets(above) || b.sandboxed() && own.meets(own)
		reach = append(reach[:depth+1], startSpan{min(own.staying, above.staying), max(own.last, above.last)})
	})
	return found
}

// writesTwice reports whether one container can write to a file of a volume in two file systems.
func (b kernelWriters) writesTwice(v *corev1.Volume) (found bool) {
	if !b.takesWrites(v) || b.exportsWhole(v.Name) {
		return false
	}
	// above has the writers of the parts that contain the current one, and reaching counts them.
	parts, reaching := b.kernel.parts[v.Name], map[*container]int{}
	var above [][]*container
	count := func(writers []*container) {
		for _, c := range writers {
			reaching[c]++
			found = found || reaching[c] > 1
		}
	}
	count(parts.anywhere.writers)
	parts.walk(func(p *volumePart, depth int) {
		for _, c := range slices.Concat(above[depth:]...) {
			reaching[c]--
		}
		own := writersOnClient(p)
		if b.inVM() {
			own = slices.Compact(slices.Clone(own))
		}
		count(own)
		above = append(above[:depth], own)
	})
	return found
}

// checkDebugWriter is [kernelWriters.checkWriters] for an ephemeral container. It can run beside each container that has not
// ended for good, and Kubernetes allows it no subPath.
func (b kernelWriters) checkDebugWriter(c *container) {
	separate, ended := b.separateParts(), b.endedContainers()
	plan, readOnly := b.kernelPlan(), readOnlyVolumes(b.pod)
	debugged := map[*volumeParts]bool{} // in a VM, the ephemeral containers that write have one file system
	for _, other := range b.pod.Spec.EphemeralContainers {
		if other.Name == c.Name {
			break
		}
		for _, m := range other.VolumeMounts {
			if b.sandboxed() && !ended[other.Name] && !m.ReadOnly && !readOnly[m.Name] {
				debugged[plan.parts[m.Name]] = true
			}
		}
	}
	for _, m := range c.VolumeMounts {
		parts, v := plan.parts[m.Name], firstSet(b.volumes[m.Name]).Volume
		share, shared := b.share(&m)
		if v == nil || !b.takesWrites(v) || share.Held || share.Whole || separate[parts] || b.readOnlyStorage(v) {
			continue
		}
		apart := func(of audience) bool {
			runs := func(p *volumePart) bool {
				return slices.ContainsFunc(of(p), func(other *container) bool { return !ended[other.Name] })
			}
			for sub, p := range parts.bySubPath {
				if same := shared && sub == "." && share.Writable == (len(p.writers) > 0); !same && runs(p) {
					return true
				}
			}
			return debugged[parts] || runs(&parts.anywhere)
		}
		field := fmt.Sprintf("%s.volumeMounts[%s]", c.path, m.MountPath)
		if !m.ReadOnly && !readOnly[m.Name] && (v.NFS != nil || apart(writersOnClient)) {
			b.reject(field, "in %s, the container would share no locks with the other writers of volume %s, and lose data in "+
				"a common file: set readOnly, or use kubectl exec", b.kernelKind(), m.Name)
		} else if v.EmptyDir != nil && apart(usersOnClient) {
			b.note(field, "the container shares no locks, sockets and FIFOs with the others in volume %s: use kubectl exec "+
				"for such files", m.Name)
		}
		debugged[parts] = debugged[parts] || b.sandboxed() && !m.ReadOnly && !readOnly[m.Name]
	}
}

// endedContainers returns the init containers and ephemeral containers that do not run again in this kernel.
func (b kernelWriters) endedContainers() map[string]bool {
	ended := map[string]bool{}
	for _, s := range b.pod.Status.EphemeralContainerStatuses {
		ended[s.Name] = s.State.Terminated != nil
	}
	for _, s := range b.pod.Status.InitContainerStatuses {
		ended[s.Name] = s.State.Terminated != nil && s.State.Terminated.ExitCode == 0
	}
	for _, c := range b.containers() {
		ended[c.Name] = ended[c.Name] && !c.sidecar
	}
	return ended
}

// readOnlyVolumes returns the volumes that no mount can write to.
func readOnlyVolumes(pod *corev1.Pod) map[string]bool {
	readOnly := map[string]bool{}
	for _, v := range pod.Spec.Volumes {
		readOnly[v.Name] = firstSet(v.PersistentVolumeClaim).ReadOnly || firstSet(v.NFS).ReadOnly
	}
	return readOnly
}
