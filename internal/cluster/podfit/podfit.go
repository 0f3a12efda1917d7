// Package podfit finds the other objects of a namespace that can keep a pod from working on Nomad.
package podfit

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Service reports whether a Service of the pod's namespace selects the pod.
func Service(s *corev1.Service, pod *corev1.Pod) bool {
	return s.Spec.Type != corev1.ServiceTypeExternalName && len(s.Spec.Selector) > 0 &&
		labels.SelectorFromValidatedSet(s.Spec.Selector).Matches(labels.Set(pod.Labels))
}

// NetworkPolicy reports whether a policy of the pod's namespace selects the pod.
func NetworkPolicy(p *networkingv1.NetworkPolicy, pod *corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(&p.Spec.PodSelector)
	return err == nil && selector.Matches(labels.Set(pod.Labels))
}

// ErrForeignClaim is the error for a claim whose driver is not one of ours.
var ErrForeignClaim = errors.New("the claim cannot be mounted on Nomad: use the StorageClass nomad-host-volume")

// ErrHostClaim is the [ErrForeignClaim] for a claim that is, or may become, a path of its node. hostAccess can allow it.
var ErrHostClaim = fmt.Errorf("%w", ErrForeignClaim)

// Claim reads a PersistentVolumeClaim and, if the claim is bound, its PersistentVolume. It returns an error if Nomad
// cannot mount the claim.
func Claim(ctx context.Context, kube kubernetes.Interface, namespace, name string) (claim translate.Claim, err error) {
	pvc, err := kube.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return claim, err
	}
	driver := ""
	switch className := ptr.Deref(pvc.Spec.StorageClassName, ""); {
	case pvc.Spec.VolumeName != "":
		pv, err := kube.CoreV1().PersistentVolumes().Get(ctx, pvc.Spec.VolumeName, metav1.GetOptions{})
		if err != nil {
			return claim, err
		}
		claim = translate.Claim{AccessModes: pvc.Spec.AccessModes, Volume: &pv.Spec}
		if pv.Spec.CSI == nil && claimcheck.Mountable(pv) {
			return claim, ErrHostClaim
		}
		if pv.Spec.CSI != nil {
			driver = pv.Spec.CSI.Driver
		}
	case className != "":
		class, err := kube.StorageV1().StorageClasses().Get(ctx, className, metav1.GetOptions{})
		if err != nil {
			return claim, err
		}
		if driver = class.Provisioner; driver == "kubernetes.io/no-provisioner" {
			return claim, ErrHostClaim
		}
	default:
		return claim, errors.New("the claim is not bound")
	}
	// Nomad can mount only volumes of our drivers. kube-scheduler accepts some unbound claims of other drivers
	// (pkg/scheduler/framework/plugins/volumebinding/binder.go).
	if !claimcheck.OurDriver(driver) {
		return claim, ErrForeignClaim
	}
	return claim, nil
}
