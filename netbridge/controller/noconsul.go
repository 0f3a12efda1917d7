package controller

import (
	"context"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/tools/record"
)

// needsConsul returns the error for an object with the annotation in a pod network without Consul.
func needsConsul(o metav1.Object, annotation string) error {
	if value := o.GetAnnotations()[annotation]; value == "" || value == "false" {
		return nil
	}
	return fmt.Errorf("%s: it needs Consul, and the pod network keeps its records in Kubernetes: "+
		"remove it, or install the pod network with podNetwork.consulAddress", annotationPath(annotation))
}

// refuseExports returns the task that replaces the export in a pod network without Consul. It gives an event to each
// Service and Namespace that asks for it.
func (c *Controller) refuseExports(factory informers.SharedInformerFactory,
	recorder record.EventRecorder) (func(context.Context), error) {
	type object interface {
		runtime.Object
		metav1.Object
	}
	services, namespaces := factory.Core().V1().Services().Informer(), factory.Core().V1().Namespaces().Informer()
	exports := &problemRecorder{recorder: recorder, reason: "ConsulExport"}
	t := newTrigger()
	return func(ctx context.Context) {
		runLoop(ctx, t, func(context.Context) (time.Time, error) {
			found := exports.begin()
			for _, item := range append(services.GetStore().List(), namespaces.GetStore().List()...) {
				o := item.(object)
				found.add(o, needsConsul(o, AnnotationExport))
			}
			c.metrics.invalid.WithLabelValues(taskExport).Set(float64(found.end()))
			return time.Time{}, nil
		})
	}, t.watch(services, namespaces)
}
