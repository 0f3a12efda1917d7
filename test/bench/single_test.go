package bench

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// oneRatio is the goal for the time of a pod, as a share of the time of a job on Nomad alone.
	oneRatio   = 0.8
	oneTimeout = time.Minute
)

// stages are the steps from the creation of a pod until it is ready.
var stages = []string{
	"created to bound (kube-scheduler)",
	"bound to register request",
	"register request to response",
	"register response to start of the container (Nomad, CNI, Docker)",
	"start of the container to Ready in the API server",
}

// BenchmarkOnePod measures the time from the creation of a pod until it is Ready. The baseline is a plain docker
// job with the same image and network, until Nomad reports it as running. Both are measured alternately.
func BenchmarkOnePod(b *testing.B) {
	b.Run("plain", func(b *testing.B) { onePods(b, "1 pod", pod) })
	b.Run("web", func(b *testing.B) { onePods(b, "1 pod with a ConfigMap and an HTTP probe", webPod) })
}

// webPod returns a pod that serves the ConfigMap that every namespace has.
func webPod(name string) *corev1.Pod {
	p := pod(name)
	p.Spec.Volumes = []corev1.Volume{{Name: "www", VolumeSource: corev1.VolumeSource{
		ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "kube-root-ca.crt"}},
	}}}
	c := &p.Spec.Containers[0]
	c.Command[2] = "httpd -p 8080 -h /var/www; " + c.Command[2]
	c.Ports = []corev1.ContainerPort{{ContainerPort: 8080}}
	c.VolumeMounts = []corev1.VolumeMount{{Name: "www", MountPath: "/var/www"}}
	c.ReadinessProbe = &corev1.Probe{PeriodSeconds: 1, ProbeHandler: corev1.ProbeHandler{
		HTTPGet: &corev1.HTTPGetAction{Path: "/ca.crt", Port: intstr.FromInt32(8080)},
	}}
	return p
}

func onePods(b *testing.B, figure string, build func(string) *corev1.Pod) {
	tc := cluster
	ns := tc.namespace(b)
	services, err := tc.services(b.Context())
	must(b, err)
	parts := make([][]time.Duration, len(stages))
	var pods, directs []time.Duration
	// The first pair only warms up the container engine.
	for i := range *pairs + 1 {
		podTook, times, p := tc.onePod(b, ns, build(podName(i)))
		// Remove the pod first. Otherwise, Nomad's pending report for it could delay the baseline.
		must(b, tc.removePods(b.Context(), ns))
		directTook, directID := tc.oneDirect(b, p, services)
		must(b, tc.removeDirect(b.Context(), []string{directID}))
		if i == 0 {
			continue
		}
		pods, directs = append(pods, podTook), append(directs, directTook)
		for s, d := range times {
			parts[s] = append(parts[s], d)
		}
	}
	reportTimes(b, figure+", created to Ready", "a plain job on Nomad", oneRatio, pods, directs)
	for i, name := range stages {
		report.Add("- "+name, spread(parts[i]), "")
	}
}

func (tc *testCluster) onePod(b *testing.B, ns string, spec *corev1.Pod) (took time.Duration,
	parts []time.Duration, p *corev1.Pod) {
	b.Helper()
	must(b, tc.waitIdle(b.Context()))
	ctx, cancel := context.WithTimeout(b.Context(), oneTimeout)
	defer cancel()
	start := time.Now()
	p, err := tc.kube.CoreV1().Pods(ns).Create(ctx, spec, metav1.CreateOptions{})
	must(b, err)
	all, err := tc.pods.await(ctx, []*corev1.Pod{p})
	must(b, err)
	id := translate.JobID(tc.ClusterID(), p.UID)
	p, err = tc.kube.CoreV1().Pods(ns).Get(ctx, p.Name, metav1.GetOptions{})
	must(b, err)
	run, err := podruns.System.Read(agentapi.ContainerName(translate.AllocID(&p.Status), "c"))
	must(b, err)
	reg, ok := tc.proxy.registered(id)
	if !ok {
		b.Fatalf("job %s was not registered through the proxy", id)
	}
	t := all[p.UID]
	at := []time.Time{start, t.bound, reg.from, reg.to, run.Started, t.ready}
	for i := range stages {
		parts = append(parts, at[i+1].Sub(at[i]))
	}
	return t.ready.Sub(start), parts, p
}

func (tc *testCluster) oneDirect(b *testing.B, p *corev1.Pod, services []corev1.Service) (time.Duration, string) {
	b.Helper()
	job, err := tc.directJob(p, services)
	must(b, err)
	must(b, tc.waitIdle(b.Context()))
	ctx, cancel := context.WithTimeout(b.Context(), oneTimeout)
	defer cancel()
	start := time.Now()
	must(b, tc.register(ctx, job))
	ran, err := tc.direct.await(ctx, []string{*job.ID})
	must(b, err)
	return ran[*job.ID].Sub(start), *job.ID
}
