package traps

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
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
	if slices.ContainsFunc(spec.Tolerations, func(t corev1.Toleration) bool { return t.Key == config.TaintKey }) {
		return f.Config == nil || slices.ContainsFunc(f.Config.VirtualNodes, func(n config.VirtualNode) bool {
			return len(podfit.Untolerated(pod, *n.Taints)) == 0
		})
	}
	return spec.NodeSelector["type"] == "virtual-kubelet" || f.Ours(spec.NodeSelector[corev1.LabelHostname])
}

func (f *Finder) ownClass() string {
	if f.Config == nil {
		return claimcheck.Class
	}
	return f.Config.Site.Object(claimcheck.Class)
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
			ofClaim, failed := f.foreign(ctx, &claim, classes.Items, byClaim[claim.Name])
			found, err = append(found, ofClaim...), errors.Join(err, failed)
		}
	}
	return found, err
}

// foreign finds those users of a claim whose Nomad clients cannot mount it.
func (f *Finder) foreign(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, classes []storagev1.StorageClass, users []*corev1.Pod,
) (found []Trap, err error) {
	name, bound := volume.GetPersistentVolumeClaimClass(claim), claim.Spec.VolumeName != ""
	i := slices.IndexFunc(classes, func(c storagev1.StorageClass) bool { return c.Name == name })
	var state string
	switch {
	case bound:
		state = fmt.Sprintf("is bound to volume %s of StorageClass %q", claim.Spec.VolumeName, name)
	case i >= 0 && claimcheck.OurDriver(classes[i].Provisioner):
		return nil, nil
	case name == "":
		state = "has no StorageClass and no volume"
	case i < 0:
		state = "has StorageClass " + name + ", which does not exist"
	default:
		state = "has StorageClass " + name + " of provisioner " + classes[i].Provisioner
	}
	var storage claimcheck.Storage
	hasStorage := bound || i >= 0
	if hasStorage {
		if storage, err = (claimcheck.Reader{Kube: f.Kube}).Read(ctx, claim); apierrors.IsNotFound(err) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
	}
	for _, pod := range users {
		text := "claim " + claim.Name + " " + state
		if hasStorage {
			reason := storage.Judge("", f.HostAccess(pod.Spec.NodeName)...).Unmountable
			if reason == nil {
				continue
			}
			text += " (" + reason.Error() + ")"
		}
		found = append(found, Trap{
			Object: reference("Pod", &pod.ObjectMeta), Reason: ForeignClaim, Found: text,
			Breaks: "no Nomad client can mount it, so the pod does not start on Nomad",
			Remedy: "use a new claim with storageClassName: " + f.ownClass() + ", or run the pod on a regular node",
		})
	}
	return found, nil
}
