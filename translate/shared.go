package translate

import (
	"errors"
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/sharedvolume"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The agent mounts NFS and the volumes of the cluster's CSI drivers. The job has only the ID of such a volume.

// Mounts returns the volumes that the agent must prepare for a pod that [Job] has accepted. They lack the data of
// Secrets. A volume whose claim has become unusable is left out.
func Mounts(pod *corev1.Pod, in Inputs) []podmount.Volume {
	stored := func(v corev1.Volume) bool { return v.NFS != nil || ClaimName(pod, &v) != "" }
	if !slices.ContainsFunc(pod.Spec.Volumes, stored) {
		return nil
	}
	b := newBuilder(pod, in)
	b.admitted = true
	b.findRuntime()
	b.collectVolumes()
	return b.awaited
}

// awaitVolume makes all containers of the pod wait until the agent has prepared a volume. As on a kubelet, a pod mounts
// the same storage only once.
func (b *builder) awaitVolume(v podmount.Volume) {
	if b.runtime.Driver == DriverMock {
		return
	}
	if i := slices.IndexFunc(b.awaited, func(other podmount.Volume) bool { return other.ID == v.ID }); i >= 0 {
		dirs := append(b.awaited[i].Dirs, v.Dirs...)
		if b.awaited[i].ReadOnly && !v.ReadOnly {
			b.awaited[i] = v
		}
		b.awaited[i].Dirs = dirs
		return
	}
	b.awaited = append(b.awaited, v)
	if b.job == nil {
		return // an ephemeral container uses the mounts of its pod
	}
	b.requireCurrentClient()
	if driver := v.Driver(); driver != "" {
		b.constrain(api.Constraint{LTarget: podmount.Attribute, Operand: "set_contains", RTarget: driver})
	}
}

// volumeGroup returns the fsGroup of a volume, or nil. The files of a VM's volume are disks, which keep their group.
func (b *builder) volumeGroup(v *volume) *podmount.Group {
	gid := b.fsGroup()
	if gid == nil || b.runtime.Driver == DriverQemu {
		return nil
	}
	policy := ptr.Deref(b.pod.Spec.SecurityContext.FSGroupChangePolicy, "")
	return &podmount.Group{ID: *gid, OnRootMismatch: policy == corev1.FSGroupChangeOnRootMismatch, DriverOnly: v.readOnly}
}

// sharedClaim has the agent mount the volume of a claim. It returns the ID, or "" if the claim is pending or rejected.
func (b *builder) sharedClaim(v *volume, c *Claim) (id string) {
	driver, name := c.Driver, ClaimName(b.pod, v.Volume)
	if driver == nil && b.in.Offline {
		driver = &storagev1.CSIDriverSpec{AttachRequired: new(false)}
	}
	m, err := sharedvolume.Source(c.Volume)
	if !b.admitted {
		err = b.in.Node.HostAccess.Shared().Volume(c.Volume, driver)
	}
	switch {
	case errors.Is(err, sharedvolume.ErrNoDriver):
		b.addPendingClaim("claim %q: %v", name, err)
		return ""
	case err != nil:
		b.reject(v.field, "%v", err)
		return ""
	}
	if m.Name, m.ReadOnly, m.Group = v.Name, v.readOnly, b.volumeGroup(v); m.Group != nil {
		m.Group.DriverOnly = m.Group.DriverOnly || !sharedvolume.ChangesGroup(c.Volume, driver)
	}
	if m.CSI != nil && driver != nil && isTrue(driver.PodInfoOnMount) {
		const prefix = "csi.storage.k8s.io/"
		m.CSI.PodInfo = map[string]string{
			prefix + "pod.name": b.pod.Name, prefix + "pod.namespace": b.pod.Namespace, prefix + "pod.uid": string(b.pod.UID),
			prefix + "serviceAccount.name": b.pod.Spec.ServiceAccountName, prefix + "ephemeral": "false",
		}
	}
	b.mountShared(v, m)
	return m.ID
}

// inlineNFS translates an nfs volume in the pod's own spec.
func (b *builder) inlineNFS(v *volume) {
	prefix, rest, err := b.in.Node.HostAccess.Shared().Inline(v.NFS)
	if err != nil && (!b.admitted || prefix.Path == "") {
		b.reject(v.field+".nfs", "%v", err)
		return
	}
	v.readOnly, v.subdir = v.NFS.ReadOnly, rest
	m := podmount.Volume{ID: prefix.ID(), Name: v.Name, NFS: &prefix, ReadOnly: v.readOnly}
	if rest != "" {
		m.Dirs = []string{rest}
	}
	b.mountShared(v, m)
}

func (b *builder) mountShared(v *volume, m podmount.Volume) {
	v.mounted = &runtimespec.Volume{Name: m.ID, Kind: runtimespec.VolumeShared}
	b.awaitVolume(m)
}
