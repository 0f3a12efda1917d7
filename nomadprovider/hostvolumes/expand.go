package hostvolumes

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// annProvisioner is the annotation with the provisioner of a claim.
const annProvisioner = "volume.kubernetes.io/storage-provisioner"

// expandClaims raises the capacity of claims whose request has grown, until ctx ends. A directory has no size, so only
// the objects change. The agent grows the disk of a VM to the capacity of its volume.
func expandClaims(
	ctx context.Context, o Options, claims cache.SharedIndexInformer, limiter workqueue.TypedRateLimiter[string],
) {
	queue := workqueue.NewTypedRateLimitingQueue(limiter)
	context.AfterFunc(ctx, queue.ShutDown)
	add := func(x any) {
		if c := x.(*corev1.PersistentVolumeClaim); needsExpansion(c) {
			queue.Add(cache.MetaObjectToName(c).String())
		}
	}
	handler := cache.ResourceEventHandlerFuncs{AddFunc: add, UpdateFunc: func(_, x any) { add(x) }}
	if _, err := claims.AddEventHandler(handler); err != nil {
		return // ctx has ended
	}
	for key, ended := queue.Get(); !ended; key, ended = queue.Get() {
		x, exists, err := claims.GetStore().GetByKey(key)
		if exists {
			err = expand(ctx, o, x.(*corev1.PersistentVolumeClaim))
		}
		if err != nil && ctx.Err() == nil {
			o.Log.Warn("expanding claim failed, retrying", "claim", key, "error", err)
			queue.AddRateLimited(key)
		} else {
			queue.Forget(key)
		}
		queue.Done(key)
	}
}

func needsExpansion(c *corev1.PersistentVolumeClaim) bool {
	return c.Annotations[annProvisioner] == translate.CSIDriverHostVolume && c.Status.Phase == corev1.ClaimBound &&
		c.Spec.Resources.Requests.Storage().Cmp(*c.Status.Capacity.Storage()) > 0
}

func expand(ctx context.Context, o Options, claim *corev1.PersistentVolumeClaim) error {
	if !needsExpansion(claim) {
		return nil
	}
	volumes := o.Kube.CoreV1().PersistentVolumes()
	pv, err := volumes.Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil || clientOf(pv) == "" || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim.UID {
		return err
	}
	if want := claim.Spec.Resources.Requests.Storage(); want.Cmp(*pv.Spec.Capacity.Storage()) > 0 {
		patch := fmt.Appendf(nil, `{"spec":{"capacity":{"storage":%q}}}`, want)
		if pv, err = volumes.Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return err
		}
	}
	claim = claim.DeepCopy()
	claim.Status.Capacity = pv.Spec.Capacity
	_, err = o.Kube.CoreV1().PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, claim, metav1.UpdateOptions{})
	return err
}
