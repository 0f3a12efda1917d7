package storagelab

import (
	"context"
	"errors"
	"slices"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/provisionlib"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab/weedcsi"
)

// The StorageClasses. The handle of each volume is the name of its PersistentVolume.
const (
	Class = "shared"
	// ClassLate has volumeBindingMode WaitForFirstConsumer.
	ClassLate = "shared-late"
	// The volumes of ClassWithSecret need [Secret] in the namespace of their claim.
	ClassWithSecret = "shared-secret"
)

// The parts of [Secret].
const SecretName, SecretKey, Password = "storage", weedcsi.SecretKey, weedcsi.Password

// Secret returns the Secret for [ClassWithSecret].
func Secret() *corev1.Secret {
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: SecretName}, StringData: map[string]string{SecretKey: Password},
	}
}

func (l *Lab) createClasses(ctx context.Context) error {
	_, err := l.kube.StorageV1().CSIDrivers().Create(ctx, &storagev1.CSIDriver{
		ObjectMeta: metav1.ObjectMeta{Name: Driver},
		Spec: storagev1.CSIDriverSpec{
			AttachRequired: new(false), PodInfoOnMount: new(true), FSGroupPolicy: new(storagev1.FileFSGroupPolicy),
		},
	}, metav1.CreateOptions{})
	errs := []error{err}
	for _, name := range []string{Class, ClassLate, ClassWithSecret} {
		class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: Driver}
		if name == ClassLate {
			class.VolumeBindingMode = new(storagev1.VolumeBindingWaitForFirstConsumer)
		}
		_, err := l.kube.StorageV1().StorageClasses().Create(ctx, class, metav1.CreateOptions{})
		errs = append(errs, err)
	}
	return errors.Join(slices.DeleteFunc(errs, apierrors.IsAlreadyExists)...)
}

func (l *Lab) provision(ctx context.Context) {
	ctx = logr.NewContext(ctx, logr.Discard()) // the claims get the errors as events
	provisionlib.NewController(ctx, l.kube, Driver, provisioner{l.Filer}, controller.LeaderElection(false)).Run(ctx)
}

type provisioner struct{ weedcsi.Filer }

func (p provisioner) Provision(ctx context.Context, o controller.ProvisionOptions) (
	*corev1.PersistentVolume, controller.ProvisioningState, error) {
	if o.PVC.Spec.DataSourceRef != nil {
		return nil, controller.ProvisioningFinished, errors.New("the driver cannot clone")
	}
	source := &corev1.CSIPersistentVolumeSource{Driver: Driver, VolumeHandle: o.PVName}
	if o.StorageClass.Name == ClassWithSecret {
		secret := &corev1.SecretReference{Namespace: o.PVC.Namespace, Name: SecretName}
		source.NodeStageSecretRef, source.NodePublishSecretRef = secret, secret
		source.VolumeAttributes = map[string]string{weedcsi.AttributeLocked: "true"}
	}
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: o.PVName},
		Spec: corev1.PersistentVolumeSpec{
			AccessModes: o.PVC.Spec.AccessModes, Capacity: o.PVC.Spec.Resources.Requests,
			PersistentVolumeReclaimPolicy: *o.StorageClass.ReclaimPolicy, MountOptions: o.StorageClass.MountOptions,
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: source},
		},
	}, controller.ProvisioningFinished, p.CreateVolume(ctx, o.PVName)
}

func (p provisioner) Delete(ctx context.Context, pv *corev1.PersistentVolume) error {
	return p.DeleteVolume(ctx, pv.Spec.CSI.VolumeHandle)
}
