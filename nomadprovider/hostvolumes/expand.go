package hostvolumes

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fairqueue"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
)

// errResizePending means that a claim has the condition FileSystemResizePending.
var errResizePending = errors.New("the volume has not grown yet")

// cannotGrowMounted is a message of that condition.
const cannotGrowMounted = "the Nomad client cannot grow a mounted file system, because its agent lacks " +
	"CAP_SYS_RESOURCE: the volume grows when its present pods are deleted"

// expandClaims raises the capacity of claims whose request has grown, until ctx ends. A directory has no size, so only
// the objects change. The agent grows the disk of a VM to the capacity of its volume. As on a kubelet, the claim of a
// running VM shows that capacity only when the guest has it.
func expandClaims(ctx context.Context, o Options, claims cache.SharedIndexInformer) {
	queue := fairqueue.New(fairqueue.Options[string]{
		Namespace: fairqueue.NamespaceOfKey, MinDelay: minRetryDelay, MaxDelay: maxRetryDelay,
	})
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
			if !errors.Is(err, errResizePending) {
				o.Log.Warn("expanding claim failed, retrying", "claim", key, "error", err)
			}
			queue.AddRateLimited(key)
		} else {
			queue.Forget(key)
		}
		queue.Done(key)
	}
}

func needsExpansion(c *corev1.PersistentVolumeClaim) bool {
	return c.Status.Phase == corev1.ClaimBound &&
		c.Spec.Resources.Requests.Storage().Cmp(*c.Status.Capacity.Storage()) > 0
}

func expand(ctx context.Context, o Options, claim *corev1.PersistentVolumeClaim) error {
	if !needsExpansion(claim) {
		return nil
	}
	volumes := o.Kube.CoreV1().PersistentVolumes()
	pv, err := volumes.Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil || !o.manages(pv) || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim.UID {
		return err
	}
	warn := func(err error) {
		if o.Recorder != nil && o.owns(pv) {
			o.Recorder.Event(claim, corev1.EventTypeWarning, "VolumeResizeFailed", err.Error())
		}
	}
	want := *claim.Spec.Resources.Requests.Storage()
	if want.Cmp(*pv.Spec.Capacity.Storage()) <= 0 {
		want = *pv.Spec.Capacity.Storage()
	} else if _, err := volumesize.For(want); err != nil {
		warn(err)
		return nil // only a lower request helps
	}
	var mounted bool
	if volumesize.Enforced(&pv.Spec) > 0 {
		if want, mounted, err = grow(ctx, o, pv, want); err != nil {
			warn(err)
			return err
		}
	}
	if !want.Equal(*pv.Spec.Capacity.Storage()) {
		patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q},"spec":{"capacity":{"storage":%q}}}`,
			pv.ResourceVersion, &want)
		if pv, err = volumes.Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return err
		}
	}
	pending := cannotGrowMounted
	if !mounted {
		pending = o.Copies.GuestLacks(ctx, claim, pv)
	}
	if next := withCapacity(claim, want, pending); !equality.Semantic.DeepEqual(next.Status, claim.Status) {
		_, err = o.Kube.CoreV1().PersistentVolumeClaims(claim.Namespace).UpdateStatus(ctx, next, metav1.UpdateOptions{})
	}
	if err == nil && pending != "" {
		return errResizePending
	}
	return err
}

// grow grows the file system of a volume with an enforced size, and returns its new size.
func grow(
	ctx context.Context, o Options, pv *corev1.PersistentVolume, want resource.Quantity,
) (_ resource.Quantity, pending bool, _ error) {
	if metav1.HasAnnotation(pv.ObjectMeta, localpv.Moving) {
		return want, false, errors.New("the volume grows when its move has ended")
	}
	size, err := volumesize.For(want)
	if err != nil {
		return want, false, err
	}
	a, err := o.sized()
	if err == nil {
		pending, err = a.GrowSizedVolume(ctx, localpv.Client(pv), pv.Spec.CSI.VolumeHandle, size)
	}
	if err != nil {
		return want, false, fmt.Errorf("grow the volume on Nomad client %s: %w", localpv.Client(pv), err)
	}
	return *resource.NewQuantity(size, resource.BinarySI), pending, nil
}

// withCapacity returns a claim with the status of a finished expansion, or with the reason why it is pending.
func withCapacity(
	c *corev1.PersistentVolumeClaim, size resource.Quantity, pending string,
) *corev1.PersistentVolumeClaim {
	const resizePending = corev1.PersistentVolumeClaimFileSystemResizePending
	isPending := func(c corev1.PersistentVolumeClaimCondition) bool { return c.Type == resizePending }
	c = c.DeepCopy()
	s := &c.Status
	// A quota counts this value, even if the user lowers the request again.
	s.AllocatedResources = corev1.ResourceList{corev1.ResourceStorage: size}
	if pending == "" {
		s.Capacity, s.Conditions = s.AllocatedResources, slices.DeleteFunc(s.Conditions, isPending)
		s.AllocatedResourceStatuses = nil
		return c
	}
	s.AllocatedResourceStatuses = map[corev1.ResourceName]corev1.ClaimResourceStatus{
		corev1.ResourceStorage: corev1.PersistentVolumeClaimNodeResizePending,
	}
	if !slices.ContainsFunc(s.Conditions, isPending) {
		s.Conditions = append(s.Conditions, corev1.PersistentVolumeClaimCondition{
			Type: resizePending, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now(),
		})
	}
	s.Conditions[slices.IndexFunc(s.Conditions, isPending)].Message = pending
	return c
}
