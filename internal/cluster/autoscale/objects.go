package autoscale

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
)

// objects caches what the Scaler reads from Kubernetes.
type objects struct {
	factory informers.SharedInformerFactory
	synced  atomic.Bool

	pods   cache.Indexer
	claims claimcheck.Reader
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
		factory: f, pods: pods.GetIndexer(), claims: claimcheck.Reader{
			Kube: kube, Claims: f.Core().V1().PersistentVolumeClaims().Lister(), Drivers: utilcache.NewExpiring(),
			Volumes: f.Core().V1().PersistentVolumes().Lister(), Classes: f.Storage().V1().StorageClasses().Lister(),
		},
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
	list, _ := o.claims.Volumes.List(labels.Everything()) // a cache does not fail
	return list
}
