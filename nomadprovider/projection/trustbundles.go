package projection

import (
	"context"

	certificatesv1 "k8s.io/api/certificates/v1"
	certificatesv1beta1 "k8s.io/api/certificates/v1beta1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
)

const allBundles = "*"

// watchBundles reads the version that the API server has: v1 since Kubernetes 1.37, and v1beta1 since 1.33. Without
// either, there are no bundles.
func watchBundles(kube kubernetes.Interface) cache.ListerWatcher {
	stable, beta := kube.CertificatesV1().ClusterTrustBundles(), kube.CertificatesV1beta1().ClusterTrustBundles()
	return cache.ToListWatcherWithWatchListSemantics(&cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, opts metav1.ListOptions) (runtime.Object, error) {
			if list, err := stable.List(ctx, opts); !apierrors.IsNotFound(err) {
				return list, err
			}
			if list, err := beta.List(ctx, opts); !apierrors.IsNotFound(err) {
				return list, err
			}
			return &certificatesv1.ClusterTrustBundleList{}, nil
		},
		WatchFuncWithContext: func(ctx context.Context, opts metav1.ListOptions) (watch.Interface, error) {
			if w, err := stable.Watch(ctx, opts); !apierrors.IsNotFound(err) {
				return w, err
			}
			return beta.Watch(ctx, opts)
		},
	}, kube)
}

// TrustBundles returns all ClusterTrustBundles, if the pod uses any. The caller must not change them.
func (o *Objects) TrustBundles(pod *corev1.Pod) (all []*certificatesv1.ClusterTrustBundle) {
	o.mu.Lock()
	defer o.mu.Unlock()
	obj := o.watched[refOf(pod, trustBundles, allBundles)]
	if obj == nil {
		return nil
	}
	for _, x := range obj.store.List() {
		switch bundle := x.(type) {
		case *certificatesv1.ClusterTrustBundle:
			all = append(all, bundle)
		case *certificatesv1beta1.ClusterTrustBundle:
			all = append(all, &certificatesv1.ClusterTrustBundle{
				ObjectMeta: bundle.ObjectMeta, Spec: certificatesv1.ClusterTrustBundleSpec(bundle.Spec),
			})
		}
	}
	return all
}
