package pods

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// A sleeper does not count as a running container after the pod's runtime is removed from the configuration.
func TestRemovedRuntime(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("removed") })
	run := r.runs["web-a1"]
	run.Sleeper = "s"
	r.runs["web-a1"] = run
	e := entry("running", tasks{"web": running(9, epoch)})
	e.Job.Admission = dockerRecord
	r.mustSync(pod, e)
	if s := r.read(pod).Status.ContainerStatuses[0]; s.Ready || s.RestartCount != 0 {
		t.Errorf("%+v", s)
	}
}

func TestTooManyBytesOfFiles(t *testing.T) {
	r, pod := newFilesFixture(t)
	r.configMap(strings.Repeat("x", 1<<20))
	source := pod.Spec.Volumes[0].ConfigMap
	for i := range 33 {
		source.Items = append(source.Items, corev1.KeyToPath{Key: "key", Path: fmt.Sprint(i)})
	}
	r.waitForObjects(pod)
	r.must(r.starter.start(ctx, r.unregistered(pod)))
	r.wantEvent("Warning ProjectionTooLarge spec.volumes[v]: the pod exceeds the limit of 32 MiB")
	r.wantRequests()
}

// A volume of a running pod grows above the limit. Its other volumes are still sent.
func TestFilesGrowAboveTheLimit(t *testing.T) {
	r, pod := newFilesFixture(t)
	r.configMap(strings.Repeat("x", 40<<10))
	large := pod.Spec.Volumes[0].DeepCopy()
	large.Name = "large"
	for i := range 1000 {
		large.ConfigMap.Items = append(large.ConfigMap.Items, corev1.KeyToPath{Key: "key", Path: fmt.Sprint(i)})
	}
	c := &pod.Spec.Containers[0]
	pod.Spec.Volumes = append(pod.Spec.Volumes, *large)
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "large", MountPath: "/large"})
	r.waitForObjects(pod)
	r.runs["web-a1"] = history(stillRuns)
	r.must(r.runner.sync(ctx, r.newPass(pod, entry("running", tasks{"web": running(0, epoch)}), true)))
	r.wantEvent("Warning FailedMount spec.volumes[large]: the pod exceeds the limit of 32 MiB")
	if got := r.sentFiles(); got != "a1 key="+strings.Repeat("x", 40<<10) {
		t.Errorf("sent %d bytes of files, want only the small volume", len(got))
	}
}

func TestPanicFailsOnePass(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	services := r.deliverer.services
	r.deliverer.services = nil
	if _, err := r.reconcile(ctx, pod.UID); err == nil || !strings.Contains(err.Error(), "nil pointer") {
		t.Errorf("got %v", err)
	}
	r.deliverer.services = services
	r.must(r.reconcile(ctx, pod.UID))
}
