package pods

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// A container can end before a busy Docker has named its image. The pod's last status must have the digest.
func TestLastStatusWaitsForImageID(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever })
	e, run := entry("complete", tasks{"web": ended(0, epoch, epoch)}), history(0)
	run.DockerImage = "sha256:1"
	r.clock.Step(10 * time.Second)
	for _, image := range []string{"", "img@sha256:2"} {
		run.Image = image
		r.runs["web-a1"] = run
		r.mustSync(pod, e)
		if s := r.read(pod).Status; (s.Phase == corev1.PodSucceeded) != (image != "") ||
			image != "" && s.ContainerStatuses[0].ImageID != image {
			t.Errorf("the agent reports the image %q: got %+v", image, s)
		}
	}
}
