package autoscale

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// objects is what the Scaler reads from Kubernetes.
type objects struct {
	factory *caches.Caches
	claims  claimcheck.Reader
	synced  atomic.Bool
}

func newObjects(o Options) *objects {
	f := o.Caches
	if f == nil {
		var nodes []config.VirtualNode
		for _, p := range o.Pools {
			nodes = append(nodes, p.Config)
		}
		f = caches.New(o.Kube, nodes...)
	}
	return &objects{factory: f, claims: claimcheck.Reader{
		Kube: o.Kube, Claims: f.Core().V1().PersistentVolumeClaims().Lister(), Drivers: utilcache.NewExpiring(),
		Volumes: f.Core().V1().PersistentVolumes().Lister(), Classes: f.Storage().V1().StorageClasses().Lister(),
	}}
}

// run returns when the caches are complete.
func (o *objects) run(ctx context.Context) {
	f, core := o.factory, o.factory.Core().V1()
	pods := f.Pods()
	f.Start(ctx.Done())
	o.synced.Store(cache.WaitForCacheSync(ctx.Done(), pods.HasSynced, core.PersistentVolumeClaims().Informer().HasSynced,
		core.PersistentVolumes().Informer().HasSynced, f.Storage().V1().StorageClasses().Informer().HasSynced))
}

// listPods returns the unfinished pods of the virtual nodes, and then the unbound ones in the order of kube-scheduler.
func (o *objects) listPods() []*corev1.Pod {
	pods := slices.DeleteFunc(o.factory.OurPods(), func(pod *corev1.Pod) bool {
		return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
	})
	slices.SortFunc(pods, func(a, b *corev1.Pod) int {
		return cmp.Or(cmp.Compare(b.Spec.NodeName, a.Spec.NodeName),
			cmp.Compare(ptr.Deref(b.Spec.Priority, 0), ptr.Deref(a.Spec.Priority, 0)),
			a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.UID, b.UID))
	})
	return pods
}

func (o *objects) listVolumes() []*corev1.PersistentVolume {
	list, _ := o.claims.Volumes.List(labels.Everything()) // a cache does not fail
	return list
}
