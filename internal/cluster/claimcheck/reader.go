package claimcheck

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// driverMemory is how long [Reader.Drivers] keeps an answer.
const driverMemory = time.Minute

// Reader reads the storage of claims. It asks the API server for each kind of object that it has no cache of.
type Reader struct {
	Kube    kubernetes.Interface
	Claims  corelisters.PersistentVolumeClaimLister
	Volumes corelisters.PersistentVolumeLister
	Classes storagelisters.StorageClassLister
	// Drivers keeps recent answers, because nomad-kubelet may not watch CSIDrivers.
	Drivers *utilcache.Expiring
}

// OfPod returns the claims of a pod. It fails if a claim, its volume or its class is missing.
func (r Reader) OfPod(ctx context.Context, pod *corev1.Pod) (all []Storage, err error) {
	for i := range pod.Spec.Volumes {
		if name := translate.ClaimName(pod, &pod.Spec.Volumes[i]); name != "" {
			s, err := r.Get(ctx, pod.Namespace, name)
			if err != nil {
				return nil, err
			}
			all = append(all, s)
		}
	}
	return all, nil
}

// Get is [Reader.Read] for the name of a claim.
func (r Reader) Get(ctx context.Context, namespace, name string) (s Storage, err error) {
	if r.Claims != nil {
		s.Claim, err = r.Claims.PersistentVolumeClaims(namespace).Get(name)
	} else {
		s.Claim, err = r.Kube.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	}
	if err != nil {
		return Storage{}, err
	}
	return r.Read(ctx, s.Claim)
}

// Read reads the storage of a claim. It fails if the volume or the class does not exist.
func (r Reader) Read(ctx context.Context, claim *corev1.PersistentVolumeClaim) (s Storage, err error) {
	s.Claim = claim
	switch name, class := claim.Spec.VolumeName, volume.GetPersistentVolumeClaimClass(claim); {
	case name != "" && r.Volumes != nil:
		s.Volume, err = r.Volumes.Get(name)
	case name != "":
		s.Volume, err = r.Kube.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	case class != "" && r.Classes != nil:
		s.Class, err = r.Classes.Get(class)
	case class != "":
		s.Class, err = r.Kube.StorageV1().StorageClasses().Get(ctx, class, metav1.GetOptions{})
	}
	if err == nil && s.Kind() == Shared && s.spec().CSI != nil {
		s.Driver, err = r.driver(ctx, s.spec().CSI.Driver)
	}
	return s, err
}

// driver returns nil if there is no CSIDriver object.
func (r Reader) driver(ctx context.Context, name string) (spec *storagev1.CSIDriverSpec, _ error) {
	if r.Drivers != nil {
		if known, ok := r.Drivers.Get(name); ok {
			return known.(*storagev1.CSIDriverSpec), nil
		}
	}
	driver, err := r.Kube.StorageV1().CSIDrivers().Get(ctx, name, metav1.GetOptions{})
	if err == nil {
		spec = &driver.Spec
	} else if !apierrors.IsNotFound(err) {
		return nil, err
	}
	if r.Drivers != nil {
		r.Drivers.Set(name, spec, driverMemory)
	}
	return spec, nil
}
