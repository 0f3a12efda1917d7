package traps

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// waitsForNomad reports whether a pod with claims is pending on a virtual node, or asks for one.
func (f *Finder) waitsForNomad(pod *corev1.Pod) bool {
	spec := &pod.Spec
	isClaim := func(v corev1.Volume) bool { return translate.ClaimName(pod, &v) != "" }
	if pod.Status.Phase != corev1.PodPending || !active(pod) || !slices.ContainsFunc(spec.Volumes, isClaim) {
		return false
	}
	if spec.NodeName != "" {
		return f.Ours(spec.NodeName)
	}
	return spec.NodeSelector["type"] == "virtual-kubelet" || f.Ours(spec.NodeSelector[corev1.LabelHostname]) ||
		slices.ContainsFunc(spec.Tolerations, func(t corev1.Toleration) bool { return t.Key == config.TaintKey })
}

// Claims finds those of the pods that are meant for Nomad, and wait for a claim that no Nomad client can mount.
func (f *Finder) Claims(ctx context.Context, pods []*corev1.Pod) (found []Trap, err error) {
	users := map[string]map[string][]*corev1.Pod{} // by namespace and claim
	for _, pod := range pods {
		if !f.waitsForNomad(pod) {
			continue
		}
		if users[pod.Namespace] == nil {
			users[pod.Namespace] = map[string][]*corev1.Pod{}
		}
		for _, v := range pod.Spec.Volumes {
			name := translate.ClaimName(pod, &v)
			users[pod.Namespace][name] = append(users[pod.Namespace][name], pod)
		}
	}
	if len(users) == 0 {
		return nil, nil
	}
	classes, err := f.Kube.StorageV1().StorageClasses().List(ctx, cached)
	if err != nil {
		return nil, err
	}
	for namespace, byClaim := range users {
		claims, failed := f.Kube.CoreV1().PersistentVolumeClaims(namespace).List(ctx, cached)
		if failed != nil {
			return found, failed
		}
		for _, claim := range claims.Items {
			if len(byClaim[claim.Name]) == 0 {
				continue
			}
			why, failed := f.foreign(ctx, &claim, classes.Items)
			if err = errors.Join(err, failed); why == "" {
				continue
			}
			for _, pod := range byClaim[claim.Name] {
				found = append(found, Trap{
					Object: reference("Pod", &pod.ObjectMeta), Reason: ForeignClaim, Found: "claim " + claim.Name + " " + why,
					Breaks: "no Nomad client can mount it, so the pod does not start on Nomad",
					Remedy: "use a new claim with storageClassName: " + claimcheck.Class + ", or run the pod on a regular node",
				})
			}
		}
	}
	return found, err
}

// foreign describes a claim that no Nomad client can mount. It returns "" for other claims.
func (f *Finder) foreign(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, classes []storagev1.StorageClass,
) (string, error) {
	name := volume.GetPersistentVolumeClaimClass(claim)
	i := slices.IndexFunc(classes, func(c storagev1.StorageClass) bool { return c.Name == name })
	switch {
	case i >= 0 && claimcheck.OurDriver(classes[i].Provisioner):
		return "", nil
	case claim.Spec.VolumeName != "":
		pv, err := f.Kube.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return "", nil
		}
		if err != nil || claimcheck.Mountable(pv) {
			return "", err
		}
		return fmt.Sprintf("is bound to volume %s of StorageClass %q", pv.Name, name), nil
	case name == "":
		return "has no StorageClass and no volume", nil
	case i < 0:
		return "has StorageClass " + name + ", which does not exist", nil
	case classes[i].Provisioner == volume.NotSupportedProvisioner:
		return "", nil // an administrator creates the volumes, which can be ours
	}
	return "has StorageClass " + name + " of provisioner " + classes[i].Provisioner, nil
}
