package claimcheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/sharedvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Storage is a claim with the objects that decide where it can be mounted.
type Storage struct {
	Claim *corev1.PersistentVolumeClaim
	// Volume is nil until the claim names one. Until then, Class is its StorageClass, if it has one.
	Volume *corev1.PersistentVolume
	Class  *storagev1.StorageClass
	// Driver is nil unless the volume belongs to a CSI driver of the cluster that has a CSIDriver object.
	Driver *storagev1.CSIDriverSpec
}

// Get is [Read] for the name of a claim.
func Get(ctx context.Context, kube kubernetes.Interface, namespace, name string) (Storage, error) {
	claim, err := kube.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return Storage{}, err
	}
	return Read(ctx, kube, claim)
}

// Read reads the storage of a claim. It fails if the volume or the class does not exist.
func Read(ctx context.Context, kube kubernetes.Interface, claim *corev1.PersistentVolumeClaim) (s Storage, err error) {
	s.Claim = claim
	if name := claim.Spec.VolumeName; name != "" {
		s.Volume, err = kube.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	} else if name := volume.GetPersistentVolumeClaimClass(claim); name != "" {
		s.Class, err = kube.StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
	}
	if err != nil || s.Kind() != Shared || s.spec().CSI == nil {
		return s, err
	}
	driver, err := kube.StorageV1().CSIDrivers().Get(ctx, s.spec().CSI.Driver, metav1.GetOptions{})
	if err == nil {
		s.Driver = &driver.Spec
	} else if !apierrors.IsNotFound(err) {
		return s, err
	}
	return s, nil
}

// spec returns the volume that the claim has, or one like that which its CSI driver will create, or nil.
func (s Storage) spec() *corev1.PersistentVolumeSpec {
	if s.Volume != nil {
		return &s.Volume.Spec
	}
	if s.Class == nil || strings.Contains(s.Class.Provisioner, "/") { // the name of a CSI driver has no slash
		return nil
	}
	attributes := maps.Clone(s.Class.Parameters)
	maps.DeleteFunc(attributes, func(_, value string) bool { return strings.Contains(value, "${") }) // not known yet
	driver := s.Class.Provisioner
	if _, local := site.OfProvisioner(driver); local {
		driver = translate.CSIDriverHostVolume
	}
	return &corev1.PersistentVolumeSpec{
		AccessModes: s.Claim.Spec.AccessModes, Capacity: s.Claim.Spec.Resources.Requests,
		VolumeMode: s.Claim.Spec.VolumeMode, MountOptions: s.Class.MountOptions,
		PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
			Driver: driver, VolumeHandle: s.Claim.Name, VolumeAttributes: attributes,
		}},
	}
}

// Input returns the claim for a dry run of the translation.
func (s Storage) Input() translate.Claim {
	return translate.Claim{AccessModes: s.Claim.Spec.AccessModes, Volume: s.spec(), Driver: s.Driver}
}

// Kind says which machines can have a volume.
type Kind int

const (
	// Unknown is the kind of a claim whose volume an administrator, or a provisioner without CSI, has yet to create.
	Unknown Kind = iota
	// Own volumes exist only on Nomad.
	Own
	// Shared volumes are on NFS, or belong to a CSI driver of the cluster.
	Shared
	// HostPath is a path on whichever machine runs the pod.
	HostPath
	// Foreign volumes exist only for regular nodes.
	Foreign
)

// Kind returns the kind of the volume that the claim has or will get.
func (s Storage) Kind() Kind {
	pv := s.spec()
	if pv == nil {
		return Unknown
	}
	switch claimvolume.Of(pv).Kind {
	case claimvolume.Local, claimvolume.Host, claimvolume.NomadCSI:
		return Own
	case claimvolume.Shared:
		return Shared
	case claimvolume.Path:
		if pv.NodeAffinity == nil || s.Volume.Annotations[volume.AnnDynamicallyProvisioned] == "" {
			return HostPath
		}
	}
	return Foreign
}

// Check returns why none of the virtual nodes with these settings will mount the claim. It leaves a [HostPath] to the
// translation, and accepts an [Unknown] volume that may turn out right.
func (s Storage) Check(nodes ...translate.HostAccess) error {
	var reasons []string
	for _, access := range nodes {
		err := s.check(access.Shared())
		if err == nil {
			return nil
		}
		reasons = append(reasons, err.Error())
	}
	slices.Sort(reasons)
	return errors.New(strings.Join(slices.Compact(reasons), "; "))
}

func (s Storage) check(access sharedvolume.Access) error {
	switch kind := s.Kind(); {
	case kind == Foreign:
		return fmt.Errorf("only regular nodes can mount PersistentVolume %s", s.Volume.Name)
	case kind == Shared && s.Driver != nil && ptr.Deref(s.Driver.PreventPodSchedulingIfMissing, false):
		return fmt.Errorf("CSI driver %s has preventPodSchedulingIfMissing, and a virtual node has no CSINode",
			s.spec().CSI.Driver)
	case kind == Shared:
		return access.Volume(s.spec(), s.Driver)
	case kind != Unknown, s.Class == nil, s.Class.Provisioner == volume.NotSupportedProvisioner:
		return nil
	}
	// Several such provisioners create nfs volumes. One that waits for a node would tie its volume to the virtual node.
	waits := ptr.Deref(s.Class.VolumeBindingMode, "") == storagev1.VolumeBindingWaitForFirstConsumer
	if len(access.NFSServers) > 0 && !waits {
		return nil
	}
	return fmt.Errorf("provisioner %s is not a CSI driver", s.Class.Provisioner)
}

// CheckSite returns an error if the claim has or will get its volume on the Nomad of another release.
func (s Storage) CheckSite(own site.Name) error {
	owner := own
	if s.Kind() == Own && s.Volume != nil {
		owner = site.Of(s.Volume.Labels)
	} else if s.Kind() == Own {
		if name, local := site.OfProvisioner(s.Class.Provisioner); local {
			owner = name
		}
	}
	if owner == own {
		return nil
	}
	return fmt.Errorf("the claim belongs to %s: use a new claim with the StorageClass %s",
		owner.Release(), own.Object(Class))
}

// Unmountable turns a reason, such as that of [Storage.Check], into the message for the claim's user.
func Unmountable(reason error, own site.Name) error {
	return fmt.Errorf("the claim cannot be mounted on Nomad (%w): a new claim with the StorageClass %s can",
		reason, own.Object(Class))
}

// BothSides reports whether pods on regular nodes and on Nomad may use the claim at the same time. Nothing could keep a
// regular node from being the second writer of a volume that allows only one.
func (s Storage) BothSides() bool {
	modes := s.Claim.Spec.AccessModes
	return s.Kind() == Shared &&
		(slices.Contains(modes, corev1.ReadWriteMany) || len(modes) == 1 && modes[0] == corev1.ReadOnlyMany)
}
