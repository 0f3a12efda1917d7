package localpv

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/util/retry"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Kubernetes does not let the source or the node affinity of a PersistentVolume change. So the object is replaced by
// one with the same name and claim. The data stays untouched.
//
// The new object is first saved in a [Note], the backup. A new leader can then finish the work.

const (
	annBackup    = translate.Domain + "/replacement"
	backupSuffix = "-replacement"
)

// replacing keeps one call of [Replace] from taking the gap of another for a deleted volume.
var replacing sync.Mutex

// Replace gives a volume the source and the node affinity that change sets, if that returns true. It first finishes an
// interrupted replacement. It returns the volume as it is afterwards, or nil if there is none.
func Replace(
	ctx context.Context, volumes typedcorev1.PersistentVolumeInterface, name string,
	change func(*corev1.PersistentVolume) bool,
) (*corev1.PersistentVolume, error) {
	replacing.Lock()
	defer replacing.Unlock()
	backup, err := volumes.Get(ctx, name+backupSuffix, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		err = nil
	} else if err == nil && Interrupted(backup) != "" {
		err = replace(ctx, volumes, backup)
	}
	if err != nil {
		return nil, err
	}
	pv, err := volumes.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil || !change(pv) {
		return pv, err
	}
	if backup, err = volumes.Create(ctx, backupOf(replacementOf(pv, &pv.Spec)), metav1.CreateOptions{}); err == nil {
		err = replace(ctx, volumes, backup)
	}
	if err != nil {
		return nil, err
	}
	return volumes.Get(ctx, name, metav1.GetOptions{})
}

// Interrupted returns the name of the volume for which pv is the backup, or "".
func Interrupted(pv *corev1.PersistentVolume) string {
	if pv.Annotations[annBackup] == "" || pv.DeletionTimestamp != nil {
		return ""
	}
	return strings.TrimSuffix(pv.Name, backupSuffix)
}

// replacementOf returns a volume with another source and node affinity. It still has the old UID.
func replacementOf(old *corev1.PersistentVolume, want *corev1.PersistentVolumeSpec) corev1.PersistentVolume {
	next := corev1.PersistentVolume{Spec: old.Spec, ObjectMeta: metav1.ObjectMeta{
		Name: old.Name, UID: old.UID, Labels: old.Labels, Annotations: old.Annotations,
		Finalizers: old.Finalizers, OwnerReferences: old.OwnerReferences,
	}}
	next.Spec.PersistentVolumeSource, next.Spec.NodeAffinity = want.PersistentVolumeSource, want.NodeAffinity
	return next
}

func backupOf(next corev1.PersistentVolume) *corev1.PersistentVolume {
	data, _ := json.Marshal(next) // API types always marshal
	note := Note(next.Name+backupSuffix, annBackup, data)
	note.Labels = site.Of(next.Labels).Labels()
	if address := vmaddress.Of(&next).Address; address.IsValid() {
		metav1.SetMetaDataLabel(&note.ObjectMeta, vmaddress.Key, vmaddress.StandIn)
		note.Annotations[vmaddress.Assigned] = address.String()
	}
	for key, value := range vmlan.StationOf(next.Labels).Labels() {
		metav1.SetMetaDataLabel(&note.ObjectMeta, key, value)
	}
	return note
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
		if current := replacementOf(old, &next.Spec); !equality.Semantic.DeepEqual(current, *next) {
			backup := backupOf(current)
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
