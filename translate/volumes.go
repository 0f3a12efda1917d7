package translate

import (
	"cmp"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// volume is a volume of the pod and its location on the client.
type volume struct {
	*corev1.Volume
	// incomplete is true if a required ConfigMap, Secret or key of the volume does not exist.
	incomplete bool
	field      string
	// source is the path to mount from. For Docker, it is a host path, or empty if the runtime or Nomad provides the
	// volume. For a VM, it is a directory in the guest, named after the volume.
	source string
	// files is the content of a ConfigMap, Secret, downward API or projected volume.
	files []file
	// readOnly is true if the volume can only be mounted read-only.
	readOnly bool
	// requested is true if Nomad mounts the volume. The job then declares the volume in its task group.
	requested bool
	// nomadMount is the ID by which the agent knows a volume of a CSI plugin of Nomad. It is empty for others.
	nomadMount string
	// paths lists the directories of a Nomad host volume. It is a copy of [Claim.Paths].
	paths []string
	// subdir is the path of the volume relative to source, or empty.
	subdir string
	// mustExist is true if a missing host path is an error. If false, a missing directory is created.
	mustExist bool
	// mounted tells the runtime how to mount the volume. It is nil if the runtime does not mount it.
	mounted *runtimespec.Volume
}

// file is a file in a ConfigMap, Secret, downward API or projected volume.
type file struct {
	path string
	item string // the [Item.Key] by which the content is looked up later
	data string // the content, if there is no item
	mode int32
}

// collectVolumes finds the source of each of the pod's volumes.
func (b *builder) collectVolumes() {
	b.volumes = map[string]*volume{}
	for i := range b.pod.Spec.Volumes {
		v := &volume{Volume: &b.pod.Spec.Volumes[i]}
		v.field = "spec.volumes[" + v.Name + "]"
		b.volumes[v.Name] = v
		b.collecting = v
		if b.runtime.Driver == DriverQemu {
			b.vmVolume(v)
			continue
		}
		switch s := &v.VolumeSource; {
		case s.EmptyDir != nil:
			b.emptyDir(v)
		case s.HostPath != nil:
			b.hostPath(v, v.field+".hostPath", s.HostPath)
		case s.PersistentVolumeClaim != nil, s.Ephemeral != nil:
			b.claimVolume(v)
		case s.NFS != nil:
			b.inlineNFS(v)
		case s.Image != nil:
			b.imageVolume(v)
		case s.ConfigMap != nil, s.Secret != nil, s.DownwardAPI != nil, s.Projected != nil:
			v.readOnly = true
			v.mounted = &runtimespec.Volume{Name: v.Name, Kind: runtimespec.VolumeFiles}
			b.addProjectedFiles(v)
		default:
			b.reject(v.field, "%s", unsupportedVolume(s))
		}
	}
	b.collecting = nil
}

// unsupportedVolume returns why a volume is rejected.
func unsupportedVolume(s *corev1.VolumeSource) string {
	switch {
	case s.CSI != nil:
		return "CSI volumes in the pod spec are not supported"
	case s.Image != nil:
		return "a VM cannot mount an image volume: put the files on a CD image or into a claim"
	case s.NFS != nil:
		return "a VM cannot mount a directory of its client: use a claim for a disk on NFS, or mount it in the guest"
	case s.GitRepo != nil:
		return "gitRepo volumes were removed from Kubernetes"
	}
	return "volumes of this type are not supported on Nomad"
}

func (b *builder) emptyDir(v *volume) {
	e := v.EmptyDir
	v.mounted = &runtimespec.Volume{Name: v.Name, Group: b.fsGroup()}
	limited := e.SizeLimit != nil && !e.SizeLimit.IsZero()
	switch e.Medium {
	case corev1.StorageMediumMemory:
		v.mounted.Kind = runtimespec.VolumeMemory
		if limited {
			v.mounted.Bytes = max(e.SizeLimit.Value(), 0)
		}
	case corev1.StorageMediumDefault: // see limitsDisk
	default:
		b.reject(v.field+".emptyDir.medium", "huge pages are not supported on Nomad")
	}
}

// mountsOf returns the mounts of a volume in all containers.
func (b *builder) mountsOf(name string) []corev1.VolumeMount {
	if b.mountsByVolume == nil {
		b.mountsByVolume = map[string][]corev1.VolumeMount{}
		for _, c := range b.containers() {
			for _, m := range c.VolumeMounts {
				b.mountsByVolume[m.Name] = append(b.mountsByVolume[m.Name], m)
			}
		}
	}
	return b.mountsByVolume[name]
}

// hostPath translates a hostPath volume. It rejects paths that the virtual node does not allow.
func (b *builder) hostPath(v *volume, field string, h *corev1.HostPathVolumeSource) {
	clean := path.Clean(h.Path)
	if !path.IsAbs(h.Path) || slices.Contains(strings.Split(h.Path, "/"), "..") {
		b.reject(field, "path %q must be absolute and without '..'", h.Path)
		return
	}
	allowed := b.in.Node.HostAccess.HostPaths
	at := slices.IndexFunc(allowed, func(dir string) bool { return under(clean, []string{dir}) })
	if at < 0 {
		b.reject(field, "path %s of the Nomad client is not allowed: add it to virtualNodes[].hostAccess.hostPaths", clean)
		return
	}
	v.source = clean
	if b.runtime.Driver == DriverDocker {
		// A pod could create a symbolic link that leads out of the allowed directory. The runtime blocks such links in
		// a subPath. So split the host path: /data/a/b becomes the allowed directory /data and the subPath a/b.
		v.source = path.Clean(allowed[at])
		v.subdir = strings.TrimPrefix(strings.TrimPrefix(clean, v.source), "/")
	}
	kind := corev1.HostPathUnset
	if h.Type != nil {
		kind = *h.Type
	}
	switch kind {
	case corev1.HostPathUnset, corev1.HostPathDirectoryOrCreate:
	case corev1.HostPathDirectory, corev1.HostPathFile, corev1.HostPathSocket,
		corev1.HostPathCharDev, corev1.HostPathBlockDev:
		v.mustExist = true
		b.note(field+".type", "the path must exist; whether it is a %s is not checked", kind)
	case corev1.HostPathFileOrCreate:
		v.mustExist = true // Docker would create a directory
		b.note(field+".type", "the file must exist; it is not created")
	default:
		b.reject(field+".type", "type %s is unknown", kind)
	}
}

// under reports whether a path is one of the directories, or is inside one. The path must be a result of [path.Clean].
func under(clean string, dirs []string) bool {
	for _, d := range dirs {
		if !path.IsAbs(d) {
			continue
		}
		d = path.Clean(d)
		if clean == d || d == "/" || strings.HasPrefix(clean, d+"/") {
			return true
		}
	}
	return false
}

// addProjectedFiles fills v.files for a ConfigMap, Secret, downward API or projected volume.
func (b *builder) addProjectedFiles(v *volume) {
	switch s := &v.VolumeSource; {
	case s.ConfigMap != nil:
		b.objectFiles(v, kindConfigMap, s.ConfigMap.Name, s.ConfigMap.Items, isTrue(s.ConfigMap.Optional),
			modeOr(s.ConfigMap.DefaultMode))
	case s.Secret != nil:
		b.objectFiles(v, kindSecret, s.Secret.SecretName, s.Secret.Items, isTrue(s.Secret.Optional),
			modeOr(s.Secret.DefaultMode))
	case s.DownwardAPI != nil:
		b.downwardFiles(v, s.DownwardAPI.Items, modeOr(s.DownwardAPI.DefaultMode))
	case s.Projected != nil:
		b.sources(v, s.Projected)
	}
	// If several sources have the same path, the last one wins.
	byPath := map[string]file{}
	for _, f := range v.files {
		byPath[f.path] = f
	}
	v.files = v.files[:0]
	for _, p := range sortedKeys(byPath) {
		v.files = append(v.files, byPath[p])
	}
}

// sources adds the files of a projected volume.
func (b *builder) sources(v *volume, p *corev1.ProjectedVolumeSource) {
	mode := modeOr(p.DefaultMode)
	for i := range p.Sources {
		switch s := &p.Sources[i]; {
		case s.ConfigMap != nil:
			b.objectFiles(v, kindConfigMap, s.ConfigMap.Name, s.ConfigMap.Items, isTrue(s.ConfigMap.Optional), mode)
		case s.Secret != nil:
			b.objectFiles(v, kindSecret, s.Secret.Name, s.Secret.Items, isTrue(s.Secret.Optional), mode)
		case s.DownwardAPI != nil:
			b.downwardFiles(v, s.DownwardAPI.Items, mode)
		case s.ServiceAccountToken != nil:
			t := s.ServiceAccountToken
			seconds := int64(3600)
			if t.ExpirationSeconds != nil {
				seconds = *t.ExpirationSeconds
			}
			token := Item{Token: &TokenRef{Audience: t.Audience, ExpirationSeconds: seconds}}
			b.addFile(v, t.Path, file{item: b.fileItems.add(token), mode: mode})
		case s.ClusterTrustBundle != nil:
			b.trustBundle(v, s.ClusterTrustBundle, mode)
		case s.PodCertificate != nil:
			b.reject(v.field+".projected.sources.podCertificate", "pod certificates are not supported")
		}
	}
}

// objectFiles adds the listed keys of a ConfigMap or Secret, or all keys if the list is empty.
func (b *builder) objectFiles(
	v *volume, kind objectKind, name string, list []corev1.KeyToPath, optional bool, mode int32,
) {
	keys, known := b.objectKeys(kind, name, optional)
	if !b.roomForFiles(v, cmp.Or(len(list), len(keys))) {
		return
	}
	if len(list) == 0 {
		if !known && b.in.Offline {
			b.note(v.field, "the keys of %s %q are unknown in a dry run, so its files are left out", kind, name)
		}
		for _, k := range keys {
			b.addFile(v, k, file{item: b.fileItems.add(kind.item(name, k, true)), mode: mode})
		}
		return
	}
	for _, i := range list {
		switch {
		case known && inSorted(keys, i.Key), !known && b.in.Offline:
		case known && !optional:
			if kind == kindSecret {
				b.addMissing("references non-existent secret key: %s", i.Key)
			} else {
				b.addMissing("configmap references non-existent config key: %s", i.Key)
			}
			continue
		default:
			continue
		}
		m := mode
		if i.Mode != nil {
			m = *i.Mode
		}
		b.addFile(v, i.Path, file{item: b.fileItems.add(kind.item(name, i.Key, optional)), mode: m})
	}
}

func (b *builder) downwardFiles(v *volume, list []corev1.DownwardAPIVolumeFile, mode int32) {
	if !b.roomForFiles(v, len(list)) {
		return
	}
	for i := range list {
		d := &list[i]
		f := file{mode: mode}
		if d.Mode != nil {
			f.mode = *d.Mode
		}
		field := v.field + ".downwardAPI.items[" + d.Path + "]"
		switch {
		case d.FieldRef != nil && volumeField(d.FieldRef.FieldPath):
			f.item = b.fileItems.add(Item{Field: d.FieldRef.FieldPath})
		case d.FieldRef != nil:
			b.reject(field, "field label not supported: %s", d.FieldRef.FieldPath)
			continue
		case d.ResourceFieldRef != nil:
			c := b.containerNamed(d.ResourceFieldRef.ContainerName)
			if c == nil {
				b.reject(field, "container %s not found", d.ResourceFieldRef.ContainerName)
				continue
			}
			s, err := b.resourceValue(c, d.ResourceFieldRef, field)
			if err != nil {
				b.reject(field, "%v", err)
				continue
			}
			f.data = s
		}
		b.addFile(v, d.Path, f)
	}
}

// addFile adds a file. Like the API server, it rejects paths outside of the volume.
func (b *builder) addFile(v *volume, at string, f file) {
	clean := path.Clean(at)
	switch {
	case at == "" || path.IsAbs(at) || clean == "." || slices.Contains(strings.Split(at, "/"), ".."):
		b.reject(v.field, "file %q is outside of the volume", at)
		return
	case strings.Contains(at, "${"):
		b.reject(v.field, "the path of file %q must not contain ${, which Nomad would replace", at)
		return
	}
	f.path = clean
	v.files = append(v.files, f)
}

func modeOr(p *int32) int32 { return ptr.Deref(p, corev1.ConfigMapVolumeSourceDefaultMode) }
