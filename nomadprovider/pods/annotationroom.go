package pods

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	"k8s.io/apimachinery/pkg/labels"
)

// ifRoom returns our annotations for a pod, or nil if the pod's own ones leave no room for them. The API server limits
// the size of all together, and would refuse the status in the same patch.
func ifRoom(pod *corev1.Pod, ours map[string]string) map[string]string {
	if validation.ValidateAnnotationsSize(labels.Merge(pod.Annotations, ours)) != nil {
		return nil
	}
	return ours
}
