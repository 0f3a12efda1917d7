package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// An annotation that would get a new pod rejected gives a running one an event, and its files keep arriving.
// The admission policy does not see a change through the status.
func TestAdmittedOnce(t *testing.T) {
	t.Parallel()
	p := create(t, kube, namespace(t, kube), pod("p", obedient, func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
			DownwardAPI: &corev1.DownwardAPIVolumeSource{Items: []corev1.DownwardAPIVolumeFile{
				{Path: "all", FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.annotations"}},
			}},
		}}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
	}))
	await(t, kube, p, time.Minute, "ready", ready)
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"[mistyped"}}}`, translate.AnnotationConstraints)
	_, err := kube.CoreV1().Pods(p.Namespace).Patch(t.Context(), p.Name, types.MergePatchType, patch, metav1.PatchOptions{},
		"status")
	must(t, err)
	eventually(t, time.Minute, "the file is updated", func() error {
		if out, _, _ := execIn(t, p, "c", nil, "cat", "/v/all"); !strings.Contains(out, "mistyped") {
			return fmt.Errorf("got %q", out)
		}
		return nil
	})
	awaitEventWith(t, kube, p, "AnnotationIgnored", translate.AnnotationConstraints)
}
