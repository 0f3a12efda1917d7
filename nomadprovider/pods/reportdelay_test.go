package pods

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// The first status is delayed for 2 s, or for 10 s if many pods start. A failure is reported at once.
func TestNotYet(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	registered := func(uid types.UID) {
		r.marks.update(uid, func(m *pass.Marks) { m.Registered = r.clock.Now() })
		r.starting.swap(uid, struct{}{})
	}
	registered(pod.UID)
	delay := func(e allocs.Entry) time.Duration { return r.reportDelay(r.newPass(pod, e, true)) }
	if left := delay(allocs.Entry{}); left != firstReportDelay {
		t.Errorf("delay %s", left)
	}
	for i := range manyStarts {
		registered(types.UID(fmt.Sprint(i)))
	}
	if left := delay(allocs.Entry{}); left != firstReportDelayLong {
		t.Errorf("delay %s if many pods start", left)
	}
	if left := delay(entry("pending", tasks{"web": {State: "pending", Restarts: 1}})); left != 0 {
		t.Errorf("delay %s after a crash", left)
	}
	if r.starting.len() != manyStarts {
		t.Errorf("%d pods are starting", r.starting.len())
	}
	registered(pod.UID)
	r.clock.Step(firstReportDelayLong + time.Second)
	if left := delay(allocs.Entry{}); left != 0 {
		t.Errorf("delay %s after the maximum", left)
	}
	if left := delay(allocs.Entry{Unplaced: "no client fits"}); left != 0 {
		t.Errorf("delay %s after a failed placement", left)
	}
}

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
