package hostvolumes

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
)

// The provisioner library adds the core types to client-go's global scheme each time it creates a controller. Every
// API request reads that scheme without a lock, so this write can crash the process. The scheme already has these
// types, so init replaces AddToScheme with a function that skips the write.
func init() {
	add := corev1.AddToScheme
	corev1.AddToScheme = func(s *runtime.Scheme) error {
		if s == scheme.Scheme {
			return nil
		}
		return add(s)
	}
}
