package translate

import (
	"path"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/sharedvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const (
	// CSIDriverHostVolume marks a PersistentVolume as stored on a Nomad client. It is used as the CSI driver name and
	// as the StorageClass provisioner, but no CSI plugin exists for it. The volumeHandle is the volume's name on the
	// client.
	//
	// Volumes that our agent created have the attribute [AttributeClient]. Nomad's own host volumes do not.
	CSIDriverHostVolume = sharedvolume.HostDriver
	// AttributeClient is the volume attribute with the ID of the Nomad client that has the volume.
	AttributeClient = claimvolume.AttributeClient
	// CSIDriverNomad is the CSI driver name of PersistentVolumes that Nomad's own CSI plugins provide. The volumeHandle
	// is the ID of the volume in Nomad.
	CSIDriverNomad = sharedvolume.NomadDriver

	// claimDisk is the name of a VM's disk file inside a Nomad host volume.
	claimDisk = "disk.img"
	// offlineVolumes is a fake parent directory for host volumes. A dry run ([Inputs.Offline]) uses it, because the
	// real paths are unknown.
	offlineVolumes = "/host-volumes"
)

// ClaimName returns the name of the PersistentVolumeClaim that a volume uses, or "" if it uses none.
func ClaimName(pod *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil:
		return v.PersistentVolumeClaim.ClaimName
	case v.Ephemeral != nil:
		return pod.Name + "-" + v.Name
	}
	return ""
}

// HostVolumeName returns the name that a PersistentVolume has on the Nomad client. ok is false if its driver is not
// [CSIDriverHostVolume].
func HostVolumeName(pv *corev1.PersistentVolumeSpec) (name string, ok bool) {
	if v := claimvolume.Of(pv); v.OnClient() {
		return v.ID, true
	}
	return "", false
}

// claim returns the claim of a volume. It returns nil if the pod must wait for the claim, or if the claim is rejected.
func (b *builder) claim(v *volume) *Claim {
	name := ClaimName(b.pod, v.Volume)
	c, ok := b.in.Claims[name]
	switch {
	case !ok && b.in.Offline:
		b.note(v.field, "claim %q is unknown in a dry run: the job assumes a host volume of the same name", name)
		return &Claim{Volume: &corev1.PersistentVolumeSpec{
			Capacity: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")},
			PersistentVolumeSource: corev1.PersistentVolumeSource{
				CSI: &corev1.CSIPersistentVolumeSource{Driver: CSIDriverHostVolume, VolumeHandle: name},
			},
		}}
	case !ok:
		b.addPendingClaim("persistentvolumeclaim %q not found", name)
	case c.Pending != "" && !b.admitted || c.Volume == nil:
		// Use the same message as the kubelet (desired_state_of_world_populator.go).
		b.addPendingClaim("error processing PVC %s/%s: %s", b.pod.Namespace, name, c.Pending)
	case c.Volume.VolumeMode != nil && *c.Volume.VolumeMode == corev1.PersistentVolumeBlock:
		b.reject(v.field, "claim %q is a block device: Nomad supports only volumeMode Filesystem", name)
	default:
		return &c
	}
	return nil
}

// claimVolume translates a volume that uses a PersistentVolumeClaim. It records in v how to mount the volume.
func (b *builder) claimVolume(v *volume) {
	c := b.claim(v)
	if c == nil {
		return
	}
	stored := claimvolume.Of(c.Volume, c.AccessModes...)
	v.readOnly = stored.ReadOnlyFor(v.Volume)
	switch stored.Kind {
	case claimvolume.Path:
		field, source := "hostPath", c.Volume.HostPath
		if source == nil {
			field, source = "local", &corev1.HostPathVolumeSource{Path: stored.ID, Type: new(corev1.HostPathDirectory)}
		}
		b.hostPath(v, v.field+".persistentVolume."+field, source)
	case claimvolume.Local:
		b.placeWithVolume(v, stored.Client)
		b.localClaim(v, c)
	case claimvolume.Host:
		if b.fsGroup() != nil && !v.readOnly {
			b.note(v.field, "fsGroup is applied to the directory of a Nomad host volume, but not to the files in it")
		}
		b.hostVolume(v, c)
	case claimvolume.NomadCSI:
		b.csiVolume(v, c)
	case claimvolume.Shared:
		b.sharedClaim(v, c)
	default:
		b.reject(v.field, "a PersistentVolume of this type cannot be mounted by a Nomad client: "+
			"use StorageClass nomad-host-volume, NFS, or a CSI driver without an attach step")
	}
	if v.mounted != nil {
		v.mounted.OnePod = slices.Contains(c.AccessModes, corev1.ReadWriteOncePod)
	}
}

// localClaim mounts a volume that the agent has created. The pod waits only for more than a plain directory.
func (b *builder) localClaim(v *volume, c *Claim) {
	m := podmount.Volume{ID: c.Volume.CSI.VolumeHandle, Name: v.Name, Local: true, ReadOnly: v.readOnly}
	if !v.readOnly {
		m.Group = b.volumeGroup(v)
	}
	v.mounted = &runtimespec.Volume{Name: m.ID, Kind: runtimespec.VolumePersistent}
	if m.Group != nil || volumesize.Enforced(c.Volume) > 0 {
		b.awaitVolume(m)
	}
}

// placeWithVolume constrains the pod to the Nomad client of a local volume.
func (b *builder) placeWithVolume(v *volume, client string) {
	switch {
	case b.client == "":
		b.client = client
		if b.job != nil { // nil for an ephemeral container, which runs on its pod's client anyway
			b.constrain(api.Constraint{LTarget: "${node.unique.id}", Operand: "=", RTarget: client})
		}
	case b.client != client:
		b.addPendingClaim("the volumes of the pod's claims are on different Nomad clients: %s and, of claim %q, %s",
			b.client, ClaimName(b.pod, v.Volume), client)
	}
}

// hostVolume requests a Nomad host volume, so that Nomad places the pod on a client that has the volume.
func (b *builder) hostVolume(v *volume, c *Claim) {
	r := &api.VolumeRequest{Type: api.CSIVolumeTypeHost, Source: c.Volume.CSI.VolumeHandle, ReadOnly: v.readOnly}
	// Set the attachment mode and the access mode only if Nomad supports them. Older versions reject these fields.
	if b.in.Node.NomadHas(FeatureHostVolumes) {
		r.AttachmentMode = string(api.HostVolumeAttachmentModeFilesystem)
		r.AccessMode = string(api.HostVolumeAccessModeSingleNodeWriter)
		switch {
		case v.readOnly:
			r.AccessMode = string(api.HostVolumeAccessModeSingleNodeReader)
		case slices.Contains(c.AccessModes, corev1.ReadWriteOncePod):
			r.AccessMode = string(api.HostVolumeAccessModeSingleNodeSingleWriter)
		}
	}
	if r.Source == "" || strings.Contains(r.Source, "${") {
		b.reject(v.field, "volumeHandle %q of the PersistentVolume is not the name of a Nomad host volume", r.Source)
		return
	}
	v.paths = c.Paths
	b.requestVolume(v, r)
}

// requestVolume declares the volume in the job's task group, under the same name as in the pod.
func (b *builder) requestVolume(v *volume, r *api.VolumeRequest) {
	v.requested = true
	if b.group == nil {
		return // an ephemeral container uses the volumes of its pod's job
	}
	r.Name = v.Name
	if b.group.Volumes == nil {
		b.group.Volumes = map[string]*api.VolumeRequest{}
	}
	b.group.Volumes[v.Name] = r
}

// clientPath returns the directory of a host volume on the Nomad client. VM disks and ephemeral containers need this
// path, because Nomad cannot mount the volume for them. Error messages start with `what`, for example "VM disks".
func (b *builder) clientPath(v *volume, what string) (string, bool) {
	paths := slices.Compact(slices.Sorted(slices.Values(v.paths)))
	name := ClaimName(b.pod, v.Volume)
	switch {
	case len(paths) == 0 && b.in.Offline:
		b.note(v.field, "the path of the host volume of claim %q is unknown in a dry run", name)
		return offlineVolumes + "/" + name, true
	case len(paths) == 0:
		b.addPendingClaim("no Nomad client of virtual node %s has the host volume of claim %q", b.in.Node.Name, name)
	case len(paths) > 1:
		// Nomad may choose any client that has the volume, so we cannot know which path is right.
		b.reject(v.field, "%s require a host volume with the same path on all clients, but it has %s: "+
			"use one path in the clients' host_volume blocks",
			what, strings.Join(paths, ", "))
	case !path.IsAbs(paths[0]) || strings.Contains(paths[0], "\n"):
		b.reject(v.field, "the path %q of the host volume on its client is invalid", paths[0])
	default:
		return path.Clean(paths[0]), true
	}
	return "", false
}

// mountClaim adds a Nomad volume_mount block to a task.
func (b *builder) mountClaim(c *container, m *corev1.VolumeMount, v *volume, target, field string) {
	propagation := api.VolumeMountPropagationPrivate
	switch b.propagation(c, m, field) {
	case "rslave":
		propagation = api.VolumeMountPropagationHostToTask
	case "rshared":
		propagation = api.VolumeMountPropagationBidirectional
	}
	if gid := b.fsGroup(); gid != nil && !v.readOnly && v.nomadMount == "" {
		if c.runtimeSpec.Groups == nil {
			c.runtimeSpec.Groups = map[string]int64{}
		}
		c.runtimeSpec.Groups[target] = *gid
	}
	c.task.VolumeMounts = append(c.task.VolumeMounts, &api.VolumeMount{
		Volume: new(v.Name), Destination: new(target), ReadOnly: new(m.ReadOnly || v.readOnly),
		PropagationMode: new(propagation),
	})
}

// claimPlace is where the files of a VM's claim are on the Nomad client.
type claimPlace struct {
	// handle is the name of the volume on the client.
	handle string
	// persistent is the handle if the agent creates or mounts the volume. Otherwise, dir is that of the host volume.
	persistent, dir string
	sizeMB          int64
}

// vmClaimPlace places a VM on the client of a claim. It returns false if the claim is pending or rejected.
func (b *builder) vmClaimPlace(v *volume) (p claimPlace, ok bool) {
	c := b.claim(v)
	if c == nil {
		return p, false
	}
	stored := claimvolume.Of(c.Volume, c.AccessModes...)
	if !stored.OnClient() && stored.Kind != claimvolume.Shared {
		b.reject(v.field, "the claim of a VM requires a PersistentVolume of CSI driver %s "+
			"(StorageClass nomad-host-volume), on NFS, or of a CSI driver in hostAccess.csiDrivers", CSIDriverHostVolume)
		return p, false
	}
	if volumesize.Enforced(c.Volume) > 0 && !b.admitted {
		b.reject(v.field, "the StorageClass of claim %q has %s, which leaves no room for a VM's disk of the claim's size: "+
			"use StorageClass nomad-host-volume, where the disk itself limits the size",
			ClaimName(b.pod, v.Volume), volumesize.Parameter)
		return p, false
	}
	if p.sizeMB = diskMB(c.Volume.Capacity[corev1.ResourceStorage]); p.sizeMB == 0 {
		b.reject(v.field, "the PersistentVolume has no capacity: set it to the size of the VM's disk")
		return p, false
	}
	v.readOnly, p.handle = stored.ReadOnlyFor(v.Volume), stored.ID
	if stored.Kind == claimvolume.Shared {
		p.handle = b.sharedClaim(v, c)
		p.persistent = p.handle
		return p, p.handle != ""
	}
	// The record of an admitted VM has the ID of a shared volume as its handle.
	if b.admitted && podmount.IsShared(p.handle) {
		p.persistent = p.handle
		return p, true
	}
	if stored.Kind == claimvolume.Local {
		b.placeWithVolume(v, stored.Client)
		p.persistent = p.handle
		return p, true
	}
	b.hostVolume(v, c)
	p.dir, ok = b.clientPath(v, "VM disks")
	return p, ok
}

// vmClaim adds a persistent disk to a VM. The disk is a file in the volume.
func (b *builder) vmClaim(v *volume) {
	place, ok := b.vmClaimPlace(v)
	if !ok {
		return
	}
	id, serial := "vol-"+v.Name, vmSerial(v.Name)
	disk := Disk{
		Path: "local/" + id + ".img", Persistent: place.persistent, SizeMB: place.sizeMB, Raw: true, ReadOnly: v.readOnly,
	}
	if place.dir != "" {
		disk.Path = place.dir + "/" + claimDisk
	}
	b.guest.disks = append(b.guest.disks, disk)
	drive := volumeDrive("raw", disk.Path, id)
	if v.readOnly {
		drive += ",readonly=on"
	} else if podmount.IsShared(place.persistent) {
		b.guest.sharedDrives = append(b.guest.sharedDrives, drive)
	}
	b.guest.args = append(b.guest.args, "-drive", drive, "-device", "virtio-blk-pci,drive="+id+",serial="+serial)
	b.guest.script = append(b.guest.script, call("disk", v.Name, serial))
}
