// Package nomadvolumes carries out the reclaim policy Delete for the volumes of Nomad's CSI plugins.
package nomadvolumes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/workqueue"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/pvorigin"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Reclaimer deletes released volumes, first in Nomad and then in Kubernetes.
type Reclaimer struct {
	Kube   kubernetes.Interface
	Caches *caches.Caches
	Nomad  *api.Client
	Site   site.Name
	// Namespaces has the Nomad namespace of each virtual node.
	Namespaces []string
	Recorder   record.EventRecorder
}

func due(pv *corev1.PersistentVolume) bool {
	return claimvolume.Of(&pv.Spec).Kind == claimvolume.NomadCSI && pv.DeletionTimestamp == nil &&
		pv.Status.Phase == corev1.VolumeReleased && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID != "" &&
		pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
}

// Run returns when ctx ends. Only the leader may call it.
func (r Reclaimer) Run(ctx context.Context) {
	queue := workqueue.NewTypedRateLimitingQueue(
		workqueue.NewTypedItemExponentialFailureRateLimiter[string](time.Second, time.Minute))
	context.AfterFunc(ctx, queue.ShutDown)
	see := func(x any) {
		if pv := x.(*corev1.PersistentVolume); due(pv) {
			queue.Add(pv.Name)
		}
	}
	volumes := r.Caches.Core().V1().PersistentVolumes().Informer()
	// This fails only if the informer has stopped.
	_, _ = volumes.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: see, UpdateFunc: func(_, x any) { see(x) }})
	r.Caches.Start(ctx.Done())
	for name, quit := queue.Get(); !quit; name, quit = queue.Get() {
		if err := r.reclaim(ctx, name); err == nil || apierrors.IsNotFound(err) {
			queue.Forget(name)
		} else {
			queue.AddRateLimited(name)
		}
		queue.Done(name)
	}
}

func (r Reclaimer) reclaim(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	pv, err := r.Kube.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	if err != nil || !due(pv) || site.Of(pv.Labels) != r.Site {
		return err
	}
	if !pvorigin.BoundHere(pv) {
		err = fmt.Errorf("the PersistentVolume is a restored copy, and has never had its claim. To use the data, run: "+
			`kubectl patch pv %s -p '{"spec": {"claimRef": null}}'. `+
			"To erase it, delete this object, and use nomad volume delete", name)
	} else if err = r.checkOnlyOwner(ctx, pv); err == nil {
		err = r.deleteInNomad(ctx, pv.Spec.CSI.VolumeHandle)
	}
	if err == nil {
		err = r.Kube.CoreV1().PersistentVolumes().Delete(ctx, name, *metav1.NewPreconditionDeleteOptions(string(pv.UID)))
	}
	if err != nil {
		r.Recorder.Eventf(pv, corev1.EventTypeWarning, "VolumeFailedDelete", "Cannot delete the volume: %.900v", err)
	}
	return err
}

// checkOnlyOwner fails if another PersistentVolume still needs the same volume of Nomad.
func (r Reclaimer) checkOnlyOwner(ctx context.Context, pv *corev1.PersistentVolume) error {
	all, err := r.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{LabelSelector: r.Site.Selector()})
	if err != nil {
		return err
	}
	for _, other := range all.Items {
		s := other.Spec.CSI
		if s != nil && s.Driver == translate.CSIDriverNomad && s.VolumeHandle == pv.Spec.CSI.VolumeHandle && !due(&other) {
			return fmt.Errorf("PersistentVolume %s has the same volumeHandle", other.Name)
		}
	}
	return nil
}

func (r Reclaimer) deleteInNomad(ctx context.Context, id string) error {
	var volume *api.CSIVolume
	var namespaces []string
	for _, namespace := range slices.Compact(slices.Sorted(slices.Values(r.Namespaces))) {
		found, _, err := r.Nomad.CSIVolumes().Info(id, (&api.QueryOptions{Namespace: namespace}).WithContext(ctx))
		if err == nil {
			volume, namespaces = found, append(namespaces, namespace)
		} else if !connect.NotFound(err) {
			return fmt.Errorf("read it from Nomad: %w", err)
		}
	}
	switch {
	case volume == nil:
		return nil
	case len(namespaces) > 1:
		return fmt.Errorf("the Nomad namespaces %s each have a volume %s: delete the PersistentVolume, "+
			"and then the right one with nomad volume delete", strings.Join(namespaces, " and "), id)
	case len(volume.ReadAllocs)+len(volume.WriteAllocs)+len(volume.Allocations) > 0:
		return fmt.Errorf("allocations still use it: see nomad volume status -namespace %s %s", volume.Namespace, id)
	}
	// Despite its name, the field takes the ID in Nomad.
	err := r.Nomad.CSIVolumes().DeleteOpts(&api.CSIVolumeDeleteRequest{ExternalVolumeID: id},
		(&api.WriteOptions{Namespace: volume.Namespace}).WithContext(ctx))
	if connect.Denied(err) {
		return fmt.Errorf("the Nomad token lacks the capability csi-write-volume in namespace %s: add it "+
			"(docs/storage/nomad-csi.md), or set persistentVolumeReclaimPolicy to Retain", volume.Namespace)
	}
	return err
}
