package e2e

import (
	"fmt"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A Job with a failure policy waits for the phase of a deleted pod. It gets Failed wherever the pod has waited.
func TestWaitingPodOfJobFails(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	pods, jobs := kube.CoreV1().Pods(ns), kube.BatchV1().Jobs(ns)
	ends := map[string]func(*corev1.Pod){}
	for wait, change := range map[string]option{
		"no-client": onClient("none"),
		"no-secret": envFromSecret("missing"),
		"no-volume": func(p *corev1.Pod) {
			p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
				Secret: &corev1.SecretVolumeSource{SecretName: "missing"},
			}}}
			p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
		},
	} {
		for way, end := range map[string]func(*corev1.Pod){
			"deleted": func(p *corev1.Pod) { remove(t, kube, p, nil) },
			"forced":  func(p *corev1.Pod) { remove(t, kube, p, new(int64(0))) },
			"evicted": func(p *corev1.Pod) {
				must(t, pods.EvictV1(t.Context(), &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: p.Name}}))
			},
		} {
			name, p := wait+"-"+way, pod("", "true", change)
			_, err := jobs.Create(t.Context(), &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: batchv1.JobSpec{
				BackoffLimit: new(int32(0)), Template: corev1.PodTemplateSpec{ObjectMeta: p.ObjectMeta, Spec: p.Spec},
				PodFailurePolicy: &batchv1.PodFailurePolicy{Rules: []batchv1.PodFailurePolicyRule{{
					Action:          batchv1.PodFailurePolicyActionCount,
					OnPodConditions: []batchv1.PodFailurePolicyOnPodConditionsPattern{{Type: corev1.DisruptionTarget, Status: "True"}},
				}}},
			}}, metav1.CreateOptions{})
			must(t, err)
			ends[name] = end
		}
	}
	var all *corev1.PodList
	eventually(t, time.Minute, "each Job has a pod", func() (err error) {
		if all, err = pods.List(t.Context(), metav1.ListOptions{}); err == nil && len(all.Items) != len(ends) {
			return fmt.Errorf("got %d pods", len(all.Items))
		}
		return err
	})
	for _, p := range all.Items {
		waits := func(p *corev1.Pod) bool { return status(p, "c").State.Waiting != nil }
		ends[p.Labels[batchv1.JobNameLabel]](await(t, kube, &p, time.Minute, "waiting", waits))
	}
	for _, p := range all.Items {
		awaitGone(t, kube, &p, 30*time.Second)
	}
	kubectl(t, "-n", ns, "wait", "jobs", "--all", "--for=condition=Failed", "--timeout=1m")
}
