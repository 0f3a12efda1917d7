package hostvolumes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/util/retry"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The node affinity of an older PersistentVolume names only the Node of its pool, and Kubernetes does not let it
// change. So for nodePerClient, the object is replaced by one with the same name and claim. The data stays untouched.
//
// The new object is first saved in the annotation of another PersistentVolume, the backup. A new leader can then finish
// the work. The claim is no place for the backup, because its user could then forge a volume.

const (
	annBackup    = translate.Domain + "/replacement"
	backupSuffix = "-replacement"
)

// clientTerm selects the Node of a client.
func clientTerm(client string) corev1.NodeSelectorTerm {
	return corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{
		Key: nodelabels.ClientID, Operator: corev1.NodeSelectorOpIn, Values: []string{client},
	}}}
}

// migrate replaces the volumes whose affinity lacks the Node of their client. It retries until ctx ends.
func migrate(ctx context.Context, o Options) {
	for delay := minRetryDelay; ; delay = min(2*delay, maxRetryDelay) {
		err := migrateAll(ctx, o)
		if err == nil || ctx.Err() != nil {
			return
		}
		o.Log.Warn("adding the Nodes of clients to volumes failed, retrying", "error", err)
		timeutil.Sleep(ctx, delay)
	}
}

func migrateAll(ctx context.Context, o Options) error {
	volumes := o.Kube.CoreV1().PersistentVolumes()
	list, err := volumes.List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	var errs []error
	for i := range list.Items {
		backup := &list.Items[i]
		if needsClientTerm(backup, o.Nodes) {
			backup, err = volumes.Create(ctx, backupOf(backup), metav1.CreateOptions{})
			if apierrors.IsAlreadyExists(err) {
				continue // the list has the backup, too
			} else if err != nil {
				errs = append(errs, err)
				continue
			}
		}
		if backup.Annotations[annBackup] == "" || backup.DeletionTimestamp != nil {
			continue
		}
		if err := replace(ctx, volumes, backup); err != nil {
			errs = append(errs, fmt.Errorf("volume %s: %w", backup.Name, err))
			continue
		}
		o.Log.Info("added the Node of its client to a volume", "volume", strings.TrimSuffix(backup.Name, backupSuffix))
	}
	return errors.Join(errs...)
}

// needsClientTerm reports whether a volume that we have created names one of our Nodes, but not its client.
func needsClientTerm(pv *corev1.PersistentVolume, nodes []Node) bool {
	client, affinity := clientOf(pv), pv.Spec.NodeAffinity
	doomed := pv.Status.Phase == corev1.VolumeReleased &&
		pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	if client == "" || affinity == nil || affinity.Required == nil || pv.DeletionTimestamp != nil || doomed {
		return false
	}
	ours := false
	for _, term := range affinity.Required.NodeSelectorTerms {
		if reflect.DeepEqual(term, clientTerm(client)) {
			return false
		}
		for _, e := range term.MatchExpressions {
			ours = ours || slices.ContainsFunc(nodes, func(n Node) bool { return slices.Contains(e.Values, n.Name) })
		}
	}
	return ours
}

// replacementOf returns a volume with the Node of its client. It still has the old UID.
func replacementOf(old *corev1.PersistentVolume) corev1.PersistentVolume {
	next := corev1.PersistentVolume{Spec: *old.Spec.DeepCopy(), ObjectMeta: metav1.ObjectMeta{
		Name: old.Name, UID: old.UID, Labels: old.Labels, Annotations: old.Annotations,
		Finalizers: old.Finalizers, OwnerReferences: old.OwnerReferences,
	}}
	required := next.Spec.NodeAffinity.Required
	required.NodeSelectorTerms = append(required.NodeSelectorTerms, clientTerm(clientOf(old)))
	return next
}

// backupOf returns a PersistentVolume that no claim can get, and that holds the replacement for a volume.
func backupOf(old *corev1.PersistentVolume) *corev1.PersistentVolume {
	data, _ := json.Marshal(replacementOf(old)) // API types always marshal
	return &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name: old.Name + backupSuffix, Annotations: map[string]string{annBackup: string(data)},
		},
		Spec: corev1.PersistentVolumeSpec{
			AccessModes: old.Spec.AccessModes, Capacity: old.Spec.Capacity,
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimRetain,
			// No claim has this UID.
			ClaimRef: &corev1.ObjectReference{Namespace: metav1.NamespaceSystem, Name: "none", UID: old.UID},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: translate.CSIDriverHostVolume, VolumeHandle: old.Name + backupSuffix,
			}},
		},
	}
}

// replace replaces a volume by the content of its backup, and then deletes the backup. It can be repeated.
func replace(
	ctx context.Context, volumes typedcorev1.PersistentVolumeInterface, backup *corev1.PersistentVolume,
) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var next corev1.PersistentVolume
	if err := json.Unmarshal([]byte(backup.Annotations[annBackup]), &next); err != nil {
		return fmt.Errorf("annotation %s: %w", annBackup, err)
	}
	old := next.UID
	err := retry.RetryOnConflict(retry.DefaultBackoff, func() error { return removeOld(ctx, volumes, &next) })
	if err != nil {
		return err
	}
	next.UID = ""
	if _, err = volumes.Create(ctx, &next, metav1.CreateOptions{}); apierrors.IsAlreadyExists(err) {
		var present *corev1.PersistentVolume
		if present, err = volumes.Get(ctx, next.Name, metav1.GetOptions{}); err == nil && present.UID == old {
			err = errors.New("the old object still exists")
		}
	}
	if err != nil {
		return err
	}
	return volumes.Delete(ctx, backup.Name, metav1.DeleteOptions{})
}

// removeOld removes the volume with the name and UID of next, if it still exists. It first copies the volume's current
// state to next and to the backup. Each request fails with a conflict if somebody has changed the volume since.
func removeOld(
	ctx context.Context, volumes typedcorev1.PersistentVolumeInterface, next *corev1.PersistentVolume,
) error {
	for range 2 { // the deletion, and then the finalizers
		old, err := volumes.Get(ctx, next.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || err == nil && old.UID != next.UID {
			return nil
		} else if err != nil {
			return err
		}
		if old.DeletionTimestamp != nil {
			old.Finalizers = next.Finalizers // their controllers remove them because of our deletion
		}
		if current := replacementOf(old); !equality.Semantic.DeepEqual(current, *next) {
			backup := backupOf(old)
			patch, _ := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": backup.Annotations}})
			if _, err := volumes.Patch(ctx, backup.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
				return err
			}
			*next = current
		}
		if old.DeletionTimestamp == nil {
			unchanged := &metav1.Preconditions{UID: &old.UID, ResourceVersion: &old.ResourceVersion}
			err = volumes.Delete(ctx, old.Name, metav1.DeleteOptions{Preconditions: unchanged})
		} else {
			patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"finalizers":null}}`, old.ResourceVersion)
			_, err = volumes.Patch(ctx, old.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		}
		if err != nil && !apierrors.IsNotFound(err) {
			return err
		}
	}
	return nil
}
