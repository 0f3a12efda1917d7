package volumeops

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
)

// vmOrders finds the orders of package vmorder, and gives each to a [turns].
type vmOrders struct {
	*Service
	claims cache.Store
	// changed maps a claim with a running order to a channel that gets a value when the cache has a change of it.
	changed *sync.Map
}

// ServeVMOrders follows the claims in the background, until the term of s ends. The caller starts the informer.
func ServeVMOrders(s *Service, claims cache.SharedInformer) {
	server := vmOrders{s, claims.GetStore(), &sync.Map{}}
	queue := workqueue.NewTypedRateLimitingQueue(
		workqueue.NewTypedItemExponentialFailureRateLimiter[types.NamespacedName](time.Second, time.Minute))
	context.AfterFunc(s.term, queue.ShutDown)
	changed := func(x any) {
		if missed, ok := x.(cache.DeletedFinalStateUnknown); ok {
			x = missed.Obj
		}
		claim := x.(*corev1.PersistentVolumeClaim)
		if c, ok := server.changed.Load(keyOf(claim)); ok {
			select {
			case c.(chan struct{}) <- struct{}{}:
			default:
			}
		}
		if awaitsResult(claim) || lacksSourceUID(claim) {
			queue.Add(keyOf(claim))
		}
	}
	_, _ = claims.AddEventHandler(cache.ResourceEventHandlerFuncs{ // fails only if the informer has stopped
		AddFunc: changed, DeleteFunc: changed, UpdateFunc: func(_, x any) { changed(x) },
	})
	go func() {
		select {
		case <-s.started:
		case <-s.term.Done():
		}
		if !until(s.term, func() bool { return s.Volumes.HasSynced() && claims.HasSynced() }) {
			return
		}
		for key, ended := queue.Get(); !ended; key, ended = queue.Get() {
			go func() { // a claim has one order at a time
				defer queue.Done(key)
				const mostTries = 8 // the next change of the claim brings it back
				if err := server.sync(key); err != nil && s.term.Err() == nil && queue.NumRequeues(key) < mostTries {
					s.Log.Debug("updating the claim of a VM failed, retrying", "claim", key, "error", err)
					queue.AddRateLimited(key)
				} else {
					queue.Forget(key)
				}
			}()
		}
	}()
}

func awaitsResult(claim *corev1.PersistentVolumeClaim) bool {
	o := vmorder.Of(claim)
	return o.ID != "" && !o.State.Final()
}

func (s vmOrders) sync(key types.NamespacedName) error {
	root := s.cached(key)
	if root != nil && lacksSourceUID(root) {
		return s.addSourceUID(root)
	} else if root == nil || !awaitsResult(root) || !s.serves(root) {
		return nil
	}
	changed := make(chan struct{}, 1)
	s.changed.Store(key, changed)
	defer s.changed.Delete(key)
	return (&turns{vmOrders: s, root: root, order: vmorder.Of(root), changed: changed}).run()
}

// cached returns nil for a claim that is gone.
func (s vmOrders) cached(key types.NamespacedName) *corev1.PersistentVolumeClaim {
	x, _, _ := s.claims.GetByKey(key.String())
	claim, _ := x.(*corev1.PersistentVolumeClaim)
	return claim
}

// serves reports whether the order of a claim is for this site.
func (s vmOrders) serves(root *corev1.PersistentVolumeClaim) bool {
	if o := vmorder.Of(root); o.State != vmorder.Placed {
		return o.Site == s.Site
	}
	return s.isLocal(root) || s.vmOn(keyOf(root)) != nil
}

// isLocal reports whether a claim names a local volume of this site.
func (s vmOrders) isLocal(claim *corev1.PersistentVolumeClaim) bool {
	x, _, _ := s.Volumes.GetStore().GetByKey(claim.Spec.VolumeName)
	pv, ok := x.(*corev1.PersistentVolume)
	return ok && localpv.Client(pv) != "" && site.Of(pv.Labels) == s.Site
}

func lacksSourceUID(claim *corev1.PersistentVolumeClaim) bool {
	_, isSnapshot := vmsnapshot.Of(claim)
	return isSnapshot && !isUnbound(claim) && claim.Annotations[vmsnapshot.SourceUID] == ""
}

// addSourceUID migrates the claim of a snapshot in the first format. Only the times of creation tell its source from a
// later claim of the same name, and a restore of Kubernetes loses them.
func (s vmOrders) addSourceUID(claim *corev1.PersistentVolumeClaim) error {
	if !s.isLocal(claim) {
		return nil
	}
	uid := "deleted"
	switch source := s.cached(sourceOf(claim)); {
	case vmsnapshot.Copies(claim, source):
		uid = string(vmsnapshot.UID(source))
	case source == nil && vmsnapshot.UID(claim) != claim.UID: // the restore may still bring it
		return errors.New("the source of the snapshot is missing")
	}
	if _, err := s.annotateClaim(s.term, keyOf(claim), vmsnapshot.SourceUID, uid); err != nil {
		return fmt.Errorf("note the source of the snapshot: %w", err)
	}
	return nil
}
