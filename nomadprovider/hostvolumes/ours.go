package hostvolumes

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-helpers/storage/volume"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
)

// manages reports whether we grow and delete a volume. Only its driver and its site count. The annotations about
// provisioning are missing or wrong if the volume has got another claim, or if a backup has restored the objects.
func (o Options) manages(pv *corev1.PersistentVolume) bool {
	return localpv.Client(pv) != "" && site.Of(pv.Labels) == o.Site
}

// volumeInformer returns the site's volumes for the provisioner library. That knows its volumes by an annotation, so
// the cached copies get it if [Options.manages] says so.
func (o Options) volumeInformer() cache.SharedIndexInformer {
	informer := coreinformers.NewFilteredPersistentVolumeInformer(o.Kube, controller.DefaultResyncPeriod, cache.Indexers{},
		func(list *metav1.ListOptions) { list.LabelSelector = o.Site.Selector() })
	_ = informer.SetTransform(func(x any) (any, error) { // fails only on a running informer
		if pv, ok := x.(*corev1.PersistentVolume); ok && o.manages(pv) {
			metav1.SetMetaDataAnnotation(&pv.ObjectMeta, volume.AnnDynamicallyProvisioned, o.Site.Provisioner())
		}
		return x, nil
	})
	return informer
}
