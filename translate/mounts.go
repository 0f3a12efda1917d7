package translate

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// reservedMounts are the paths at which Docker, Nomad or Nomad's docker driver mounts something in every container. A
// second mount there fails, or hides files that the runtime needs.
var reservedMounts = []string{
	assume.AllocMount, assume.LocalMount, assume.SecretsMount, "/dev/shm", etcHosts, resolvConf,
}

// mounts adds the volumes of a container.
func (b *builder) mounts(c *container) {
	var binds []string
	var mounts []map[string]any
	visible := visibleMounts(c)
	for i := range c.VolumeMounts {
		m := &c.VolumeMounts[i]
		field := c.path + ".volumeMounts[" + m.MountPath + "]"
		v := b.volumes[m.Name]
		if v == nil {
			b.reject(field, "the pod has no volume %q: add it to spec.volumes", m.Name)
			continue
		}
		target, ok := b.mountTarget(c, m, field)
		if !ok {
			continue
		}
		// The job of an admitted pod mounts a volume even if it would be refused now, so it still needs its subPathExpr.
		sub, late := "", m.SubPathExpr != "" && b.hasInputs()
		if late {
			b.subPathInput(c, m, target)
		}
		if b.admitted || v.source == "" && v.mounted == nil && !v.requested {
			continue
		}
		if last := visible[mountPath(m)]; last != m {
			b.hide(m, last, field)
			continue
		}
		if !late {
			if sub, ok = b.subPath(c, m); !ok {
				continue
			}
		}
		protected := c.protect(m, v, target, sub == "" && !late)
		if sub = path.Join(v.subdir, sub); sub != "" || late {
			if c.runtimeSpec.SubPaths == nil {
				c.runtimeSpec.SubPaths = map[string]runtimespec.SubPath{}
			}
			c.runtimeSpec.SubPaths[target] = runtimespec.SubPath{Path: sub, Exists: v.mustExist || protected}
		}
		if m.RecursiveReadOnly != nil && *m.RecursiveReadOnly == corev1.RecursiveReadOnlyEnabled {
			b.reject(field+".recursiveReadOnly", "Enabled is not supported on Nomad")
		}
		if v.mounted != nil {
			b.mountByRuntime(c, m, v, target, field)
			continue
		}
		if v.requested {
			b.mountClaim(c, m, v, target, field)
			continue
		}
		source := v.source
		readOnly := m.ReadOnly || v.readOnly
		propagation := b.propagation(c, m, field)
		if v.mustExist || strings.Contains(source, ":") {
			mounts = append(mounts, bindMount(source, target, readOnly, propagation))
			continue
		}
		// Use the driver's "volumes" option: with "mount", Docker would not create a missing source directory.
		binds = append(binds, escapeHCL(bindSpec(source, target, readOnly, propagation)))
	}
	for _, staged := range sortedKeys(c.runtimeSpec.Moved) {
		if m := visible[staged]; m != nil {
			b.reject(c.path+".volumeMounts["+m.MountPath+"].mountPath", "the mount at %s also needs %s: use a path outside %s",
				c.runtimeSpec.Moved[staged], staged, runtimespec.StagingDir)
		}
	}
	if len(binds) > 0 {
		c.config["volumes"] = binds
	}
	b.terminationMessage(c)
	if len(mounts) > 0 {
		c.config["mount"] = mounts
	}
	for i := range c.VolumeDevices {
		b.reject(c.path+".volumeDevices["+c.VolumeDevices[i].DevicePath+"]", "block devices are not supported on Nomad")
	}
}

func mountPath(m *corev1.VolumeMount) string { return path.Clean("/" + m.MountPath) }

// visibleMounts returns the last mount of each path. Kubernetes accepts two spellings of one path, and a kubelet mounts
// one over the other. The runtime finds the settings of a mount by its path, so it must get only one of them.
func visibleMounts(c *container) map[string]*corev1.VolumeMount {
	visible := map[string]*corev1.VolumeMount{}
	for i := range c.VolumeMounts {
		visible[mountPath(&c.VolumeMounts[i])] = &c.VolumeMounts[i]
	}
	return visible
}

// hide reports a mount that a later one covers.
func (b *builder) hide(m, last *corev1.VolumeMount, field string) {
	// [Upkeep] cannot tell whether a job has left the mount out, and a kernel's volumes are planned with all mounts.
	if m.SubPathExpr != "" || b.ownKernel() {
		b.reject(field+".mountPath", "another mount also has the path %s: remove one", mountPath(m))
	} else {
		b.note(field, "is left out, because the mount at %s hides it: remove one", last.MountPath)
	}
}

// protect reports whether the runtime must create nothing in the volume of a mount. Otherwise, it tells the runtime if
// only the mount is read-only. whole is true if the mount has no subPath.
func (c *container) protect(m *corev1.VolumeMount, v *volume, target string, whole bool) bool {
	if v.EmptyDir != nil || v.mounted != nil && v.mounted.Kind == runtimespec.VolumeFiles {
		return false // the pod's own
	}
	// As on a kubelet, the missing directory of a host path is created even for a reader.
	createsVolume := whole && v.source != "" && v.subdir != "" && !v.mustExist
	if v.readOnly && !createsVolume {
		return true
	}
	if m.ReadOnly || v.readOnly {
		c.runtimeSpec.Writable = append(c.runtimeSpec.Writable, target)
	}
	return false
}

func (b *builder) mountTarget(c *container, m *corev1.VolumeMount, field string) (string, bool) {
	target := mountPath(m)
	if m.MountPath == "" || target == "/" || strings.Contains(target, ":") {
		b.reject(field, "mount path %q is not valid", m.MountPath)
		return "", false
	}
	return c.mountPoint(b.volumes[m.Name], target), true
}

// mountByRuntime instructs the runtime to mount the volume. Docker does not see this mount. The job contains no host
// path: the runtime derives the directory from the volume's name and kind.
func (b *builder) mountByRuntime(c *container, m *corev1.VolumeMount, v *volume, target, field string) {
	mounted := *v.mounted
	mounted.ReadOnly = m.ReadOnly || v.readOnly
	switch b.propagation(c, m, field) {
	case "rslave":
		mounted.Follow = true
	case "rshared":
		b.reject(field+".mountPropagation", "Bidirectional is supported only for hostPath volumes")
	}
	if c.runtimeSpec.Volumes == nil {
		c.runtimeSpec.Volumes = map[string]runtimespec.Volume{}
	}
	c.runtimeSpec.Volumes[target] = mounted
}

// subPath returns the part of the volume to mount, as a relative path. It returns "" for the whole volume.
func (b *builder) subPath(c *container, m *corev1.VolumeMount) (sub string, ok bool) {
	sub = m.SubPath
	if m.SubPathExpr != "" {
		s, ok := b.used.variables.expand(m.SubPathExpr, c.env.lookup).static()
		if !ok {
			b.reject(c.path+".volumeMounts["+m.MountPath+"].subPathExpr",
				"must not refer to a value that is known only when the container starts")
			return "", false
		}
		if strings.Contains(strings.ReplaceAll(s, runtimespec.PodAddress, ""), "$(") {
			// The expression refers to a variable that has no value. Like the kubelet, let the pod wait. The variable
			// may get a value later, through the downward API.
			b.addMissing("failed to expand subPath for volumeMount %q: missing value in %s", m.Name, s)
			return "", false
		}
		sub = s
	}
	if !b.checkSubPath(m, sub) {
		return "", false
	}
	if sub == "" {
		return "", true
	}
	return path.Clean(sub), true
}

// propagation returns Docker's name of the mount propagation, or "" if there is none.
func (b *builder) propagation(c *container, m *corev1.VolumeMount, field string) string {
	if m.MountPropagation == nil {
		return ""
	}
	switch *m.MountPropagation {
	case corev1.MountPropagationHostToContainer:
		return "rslave"
	case corev1.MountPropagationBidirectional:
		if s := c.SecurityContext; s == nil || !isTrue(s.Privileged) {
			b.reject(field+".mountPropagation", "Bidirectional requires a privileged container")
		}
		return "rshared"
	}
	return ""
}

func bindSpec(source, target string, readOnly bool, propagation string) string {
	var options []string
	if readOnly {
		options = append(options, "ro")
	}
	if propagation != "" {
		options = append(options, propagation)
	}
	spec := source + ":" + target
	if len(options) > 0 {
		spec += ":" + strings.Join(options, ",")
	}
	return spec
}

func bindMount(source, target string, readOnly bool, propagation string) map[string]any {
	m := map[string]any{"type": "bind", "source": escapeHCL(source), "target": escapeHCL(target), "readonly": readOnly}
	if propagation != "" {
		m["bind_options"] = []map[string]any{{"propagation": propagation}}
	}
	return m
}

// fsGroup returns the group that owns the pod's volumes, or nil if there is none.
func (b *builder) fsGroup() *int64 {
	if s := b.pod.Spec.SecurityContext; s != nil && s.FSGroup != nil && *s.FSGroup >= 0 && *s.FSGroup <= maxID {
		return s.FSGroup
	}
	return nil
}

// terminationMessage gives the container a file for its termination message. The runtime reads the file when the
// container has ended.
func (b *builder) terminationMessage(c *container) {
	at := c.TerminationMessagePath
	if at == "" {
		at = corev1.TerminationMessagePathDefault
	}
	target := path.Clean("/" + at)
	field := c.path + ".terminationMessagePath"
	if target == "/" || strings.Contains(target, ":") || slices.Contains(reservedMounts, target) {
		b.note(field, "%s is reserved, so there is no termination message: use another path", at)
		return
	}
	for _, m := range c.VolumeMounts {
		if path.Clean("/"+m.MountPath) == target {
			b.note(field, "a volume is mounted at this path, so there is no termination message: use another path")
			return
		}
	}
	c.runtimeSpec.Message = target
}

// checkSubPath reports whether a path stays inside its volume. Otherwise the container must wait.
func (b *builder) checkSubPath(m *corev1.VolumeMount, sub string) bool {
	if path.IsAbs(sub) || slices.Contains(strings.Split(sub, "/"), "..") {
		b.addMissing("subPath %q of volumeMount %q must be relative and without '..'", sub, m.Name)
		return false
	}
	return true
}
