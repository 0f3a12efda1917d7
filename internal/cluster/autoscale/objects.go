package autoscale

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	storagelisters "k8s.io/client-go/listers/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// objects caches what the Scaler reads from Kubernetes.
type objects struct {
	kube    kubernetes.Interface
	factory informers.SharedInformerFactory
	synced  atomic.Bool

	pods    cache.Indexer
	claims  corelisters.PersistentVolumeClaimLister
	volumes corelisters.PersistentVolumeLister
	classes storagelisters.StorageClassLister
	// shared has the [claimcheck.Storage] of claims that need a CSIDriver, which we may not watch.
	shared *utilcache.Expiring
}

// relevant is the name and the only key of the index of unfinished pods that have no Node, or one of ours.
const relevant = "relevant"

func newObjects(kube kubernetes.Interface, pools []Pool) *objects {
	f := informers.NewSharedInformerFactory(kube, 0)
	pods := f.Core().V1().Pods().Informer()
	// These calls fail only after the start.
	_ = pods.SetTransform(func(x any) (any, error) {
		pod := x.(*corev1.Pod)
		ours := func(p Pool) bool { return pod.Spec.NodeName == "" || p.Config.HasNode(pod.Spec.NodeName) }
		if phase := pod.Status.Phase; phase == corev1.PodSucceeded || phase == corev1.PodFailed ||
			!slices.ContainsFunc(pools, ours) {
			pod = &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
				Namespace: pod.Namespace, Name: pod.Name, ResourceVersion: pod.ResourceVersion,
			}}
		}
		pod.ManagedFields = nil
		return pod, nil
	})
	_ = pods.AddIndexers(cache.Indexers{relevant: func(x any) ([]string, error) {
		if x.(*corev1.Pod).UID == "" {
			return nil, nil
		}
		return []string{relevant}, nil
	}})
	return &objects{
		kube: kube, factory: f, pods: pods.GetIndexer(), claims: f.Core().V1().PersistentVolumeClaims().Lister(),
		volumes: f.Core().V1().PersistentVolumes().Lister(), classes: f.Storage().V1().StorageClasses().Lister(),
		shared: utilcache.NewExpiring(),
	}
}

func (o *objects) run(ctx context.Context) {
	o.factory.Start(ctx.Done())
	o.factory.WaitForCacheSync(ctx.Done())
	o.synced.Store(ctx.Err() == nil)
	o.factory.Shutdown()
}

// listPods returns the bound pods, and then the others in the order of kube-scheduler.
func (o *objects) listPods() (pods []*corev1.Pod) {
	list, _ := o.pods.ByIndex(relevant, relevant) // fails only without the index
	for _, x := range list {
		pods = append(pods, x.(*corev1.Pod))
	}
	slices.SortFunc(pods, func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(b.Spec.NodeName, a.Spec.NodeName),
			cmp.Compare(ptr.Deref(b.Spec.Priority, 0), ptr.Deref(a.Spec.Priority, 0)),
			a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.UID, b.UID))
	})
	return pods
}

func (o *objects) listVolumes() []*corev1.PersistentVolume {
	list, _ := o.volumes.List(labels.Everything()) // a cache does not fail
	return list
}

// storage returns the claims of a pod. It fails if a claim, its volume or its class is missing.
func (o *objects) storage(ctx context.Context, pod *corev1.Pod) (all []claimcheck.Storage, err error) {
	for i := range pod.Spec.Volumes {
		name := translate.ClaimName(pod, &pod.Spec.Volumes[i])
		if name == "" {
			continue
		}
		var s claimcheck.Storage
		if s.Claim, err = o.claims.PersistentVolumeClaims(pod.Namespace).Get(name); err != nil {
			return nil, err
		}
		if name := s.Claim.Spec.VolumeName; name != "" {
			s.Volume, err = o.volumes.Get(name)
		} else if name := volume.GetPersistentVolumeClaimClass(s.Claim); name != "" {
			s.Class, err = o.classes.Get(name)
		}
		if err == nil && s.Kind() == claimcheck.Shared {
			s, err = o.withDriver(ctx, s)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}

func (o *objects) withDriver(ctx context.Context, s claimcheck.Storage) (claimcheck.Storage, error) {
	csi := s.Input().Volume.CSI
	if csi == nil {
		return s, nil
	}
	if known, ok := o.shared.Get(csi.Driver); ok {
		s.Driver = known.(claimcheck.Storage).Driver
		return s, nil
	}
	s, err := claimcheck.Read(ctx, o.kube, s.Claim)
	if err == nil {
		o.shared.Set(csi.Driver, s, time.Minute)
	}
	return s, err
}
