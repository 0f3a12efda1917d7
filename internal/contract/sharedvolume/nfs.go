package sharedvolume

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
)

func nfsSource(pv *corev1.PersistentVolumeSpec) (podmount.Volume, error) {
	var nfs podmount.NFS
	var err error
	options := pv.MountOptions
	if pv.NFS != nil {
		nfs, err = podmount.NewNFS(pv.NFS.Server, pv.NFS.Path)
	} else {
		nfs, err = nfsOfDriver(pv.CSI.VolumeAttributes)
		if more := attribute(pv.CSI.VolumeAttributes, "mountOptions"); more != "" {
			options = append(slices.Clone(options), more)
		}
	}
	if err != nil {
		return podmount.Volume{}, err
	}
	return podmount.Volume{ID: nfs.ID(), NFS: &nfs, Options: options}, nil
}

// nfsOfDriver reads the attributes of a volume of [podmount.NFSDriver].
func nfsOfDriver(attributes map[string]string) (podmount.NFS, error) {
	server, share := attribute(attributes, "server"), attribute(attributes, "share")
	if server == "" || share == "" {
		return podmount.NFS{}, fmt.Errorf("a volume of %s needs the volumeAttributes server and share", podmount.NFSDriver)
	}
	var names []string
	for variable, key := range map[string]string{
		"${pvc.metadata.name}": "pvc/name", "${pvc.metadata.namespace}": "pvc/namespace", "${pv.metadata.name}": "pv/name",
	} {
		if value := attribute(attributes, "csi.storage.k8s.io/"+key); value != "" {
			names = append(names, variable, value)
		}
	}
	subdir := strings.NewReplacer(names...).Replace(attribute(attributes, "subdir"))
	nfs, err := podmount.NewNFS(server, "/"+strings.Trim(share, "/")+"/"+subdir)
	if text := attribute(attributes, "mountPermissions"); text != "" && err == nil {
		mode, err := strconv.ParseUint(text, 8, 12)
		if err != nil {
			return nfs, fmt.Errorf("the volume attribute mountPermissions is %q: use an octal mode, such as 0777", text)
		}
		nfs.Mode = uint32(mode)
	}
	return nfs, err
}

// attribute ignores the case of the key, as the driver does.
func attribute(attributes map[string]string, key string) string {
	for _, k := range slices.Sorted(maps.Keys(attributes)) {
		if strings.EqualFold(k, key) {
			return attributes[k]
		}
	}
	return ""
}

func (a Access) server(name string) error {
	name, err := podmount.NFSServer(name)
	same := func(listed string) bool { listed, _ = podmount.NFSServer(listed); return listed == name }
	if err == nil && !slices.ContainsFunc(a.NFSServers, same) {
		err = fmt.Errorf("NFS server %s is not allowed: add it to virtualNodes[].hostAccess.nfsServers", name)
	}
	return err
}

// Inline splits an nfs volume of a pod's spec into the longest listed prefix and the rest. Only the prefix may be
// mounted, because a mount follows symbolic links, and a pod can put one below the prefix. The prefix is also
// returned if only its server is not allowed.
func (a Access) Inline(s *corev1.NFSVolumeSource) (prefix podmount.NFS, rest string, err error) {
	nfs, err := podmount.NewNFS(s.Server, s.Path)
	if err != nil {
		return prefix, "", err
	}
	for _, entry := range a.NFSPaths {
		listed, _ := podmount.ParseNFS(entry) // an invalid entry has no server
		below, ok := strings.CutPrefix(nfs.Path+"/", strings.TrimSuffix(listed.Path, "/")+"/")
		if ok && listed.Server == nfs.Server && len(listed.Path) > len(prefix.Path) {
			prefix, rest = listed, strings.Trim(below, "/")
		}
	}
	if err = a.server(nfs.Server); err == nil && prefix.Path == "" {
		err = fmt.Errorf("NFS path %s is not allowed: add it to virtualNodes[].hostAccess.nfsPaths", nfs)
	}
	return prefix, rest, err
}
