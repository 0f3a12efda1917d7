// Package provisionlib creates the controllers of sig-storage-lib-external-provisioner without a data race.
package provisionlib

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"
)

// NewController is [controller.NewProvisionController], which is safe only in a program that imports this package.
var NewController = controller.NewProvisionController

// init prevents a data race that can crash the process. The provisioner library calls corev1.AddToScheme on
// client-go's global scheme each time it creates a controller. Meanwhile, API requests read that scheme without a
// lock. So init replaces AddToScheme with a function that skips the global scheme, which already has the core types.
func init() {
	add := corev1.AddToScheme
	corev1.AddToScheme = func(s *runtime.Scheme) error {
		if s == scheme.Scheme {
			return nil
		}
		return add(s)
	}
}
