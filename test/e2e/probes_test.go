package e2e

import (
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// execProbe returns a probe that runs a shell script in the container.
func execProbe(script string) corev1.ProbeHandler {
	return corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"sh", "-c", script}}}
}

// everySecond returns a probe that runs every second and fails at the first failure.
func everySecond(h corev1.ProbeHandler) *corev1.Probe {
	return &corev1.Probe{ProbeHandler: h, PeriodSeconds: 1, TimeoutSeconds: 30, FailureThreshold: 1}
}

// conditionOf returns the pod's condition of that type, or an empty one.
func conditionOf(p *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	for _, c := range p.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

// TestReadinessProbe makes a web server ready, unready and ready again. A restart of nomad-kubelet does not change the
// condition.
//
//test:lane e2e-quiet
func TestReadinessProbe(t *testing.T) {
	p := pod("web", `mkdir -p /www && exec busybox httpd -f -p 8080 -h /www`)
	p.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}}
	p.Spec.Containers[0].ReadinessProbe = everySecond(corev1.ProbeHandler{
		HTTPGet: &corev1.HTTPGetAction{Path: "/ready", Port: intstr.FromString("http")}})
	p = create(t, kube, namespace(t, kube), p)
	p = await(t, kube, p, time.Minute, "running", phase(corev1.PodRunning))
	if ready(p) || status(p, "c").Ready || !*status(p, "c").Started {
		t.Errorf("before the first success: want started and not ready, got:\n%s", describe(p))
	}
	// The first probe can fail with another error, because the server does not listen yet.
	awaitEventWith(t, kube, p, "Unhealthy", "Readiness probe failed: HTTP probe failed with statuscode: 404")
	execIn(t, p, "c", nil, "touch", "/www/ready")
	p = await(t, kube, p, 10*time.Second, "ready", ready)

	since := conditionOf(p, corev1.PodReady).LastTransitionTime
	if err := cluster.Kill(t.Context(), devcluster.NomadKubelet); err != nil {
		t.Fatal(err)
	}
	if err := cluster.Start(t.Context(), devcluster.NomadKubelet); err != nil {
		t.Fatal(err)
	}
	eventually(t, time.Minute, "nomad-kubelet responds", func() error {
		return kube.CoreV1().Pods(p.Namespace).GetLogs(p.Name, &corev1.PodLogOptions{}).Do(t.Context()).Error()
	})
	touch(t, p)
	time.Sleep(3 * time.Second) // three probes
	p = await(t, kube, p, 10*time.Second, "ready", ready)
	if now := conditionOf(p, corev1.PodReady).LastTransitionTime; !now.Equal(&since) {
		t.Errorf("the transition time of Ready changed from %s to %s", since, now)
	}

	execIn(t, p, "c", nil, "rm", "/www/ready")
	p = await(t, kube, p, 20*time.Second, "not ready", func(p *corev1.Pod) bool { return !ready(p) })
	if c := conditionOf(p, corev1.PodReady); c.Reason != "ContainersNotReady" ||
		c.Message != "containers with unready status: [c]" || p.Status.Phase != corev1.PodRunning {
		t.Errorf("got phase %s, reason %q, message %q", p.Status.Phase, c.Reason, c.Message)
	}
	execIn(t, p, "c", nil, "touch", "/www/ready")
	p = await(t, kube, p, 10*time.Second, "ready again", ready)
	if n := status(p, "c").RestartCount; n != 0 {
		t.Errorf("got %d restarts, want 0", n)
	}
}

// TestLivenessProbe has a container that ignores SIGTERM. A failed liveness probe kills it.
func TestLivenessProbe(t *testing.T) {
	t.Parallel()
	p := pod("sick", `sleep 3; touch /tmp/sick; while :; do sleep 1; done`,
		restart(corev1.RestartPolicyAlways))
	p.Spec.Containers[0].LivenessProbe = everySecond(execProbe("test ! -e /tmp/sick || { echo sick; exit 1; }"))
	p = create(t, kube, namespace(t, kube), p)
	p = await(t, kube, p, time.Minute, "restarted", func(p *corev1.Pod) bool {
		return status(p, "c").RestartCount == 1
	})
	last := status(p, "c").LastTerminationState.Terminated
	if last == nil {
		last = status(p, "c").State.Terminated
	}
	if last == nil || last.ExitCode != 137 || last.FinishedAt.Sub(last.StartedAt.Time) < 4*time.Second {
		t.Errorf("got last state %+v, want exit code 137 after at least 4s", last)
	}
	if msg := awaitEvent(t, kube, p, "Unhealthy"); strings.TrimSpace(msg) != "Liveness probe failed: sick" {
		t.Errorf("got event %q", msg)
	}
	if msg := awaitEvent(t, kube, p, "Killing"); msg != "Container c failed liveness probe, will be restarted" {
		t.Errorf("got event %q", msg)
	}
}

// TestStartupProbe checks that the liveness probe, which would kill the container, waits for the startup probe. Until
// the startup probe succeeds, the container is not ready.
func TestStartupProbe(t *testing.T) {
	t.Parallel()
	p := pod("slow", idle, restart(corev1.RestartPolicyAlways))
	c := &p.Spec.Containers[0]
	c.StartupProbe, c.LivenessProbe = everySecond(execProbe("test -e /tmp/up")), everySecond(execProbe("test -e /tmp/up"))
	c.StartupProbe.FailureThreshold = 600
	p = create(t, kube, namespace(t, kube), p)
	p = await(t, kube, p, time.Minute, "running", phase(corev1.PodRunning))
	awaitEventWith(t, kube, p, "Unhealthy", "Startup probe failed")
	pause(t, 3*time.Second) // three periods of the liveness probe
	p = await(t, kube, p, time.Minute, "running", running("c"))
	if st := status(p, "c"); *st.Started || st.Ready {
		t.Errorf("before the startup probe succeeded: got started=%v, ready=%v, want false", *st.Started, st.Ready)
	}
	execIn(t, p, "c", nil, "touch", "/tmp/up")
	p = await(t, kube, p, 30*time.Second, "ready", ready)
	if st := status(p, "c"); !*st.Started || st.RestartCount != 0 {
		t.Errorf("got started=%v with %d restarts, want true without restarts", *st.Started, st.RestartCount)
	}
}

// TestSidecarProbes checks that the main container does not start before the startup probe of a sidecar, a TCP probe,
// succeeds.
func TestSidecarProbes(t *testing.T) {
	t.Parallel()
	p := pod("served", `nc 127.0.0.1 9000 </dev/null && echo served; sleep 1000`)
	always := corev1.ContainerRestartPolicyAlways
	side := container("side", `sleep 3; exec busybox httpd -f -p 9000`)
	side.RestartPolicy = &always
	side.StartupProbe = everySecond(corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(9000)}})
	side.StartupProbe.FailureThreshold = 30
	p.Spec.InitContainers = []corev1.Container{side}
	p = create(t, kube, namespace(t, kube), p)
	p = await(t, kube, p, time.Minute, "ready", ready)
	awaitLog(t, p, "served\n")
}

// TestProbeTimeout checks that a probe command that does not end in time fails, and that it is killed.
//
//test:lane e2e-quiet
func TestProbeTimeout(t *testing.T) {
	t.Parallel()
	p := pod("late", `sleep 1000`)
	p.Spec.Containers[0].ReadinessProbe = everySecond(execProbe("exec sleep 4711"))
	p.Spec.Containers[0].ReadinessProbe.TimeoutSeconds = 1
	p = create(t, kube, namespace(t, kube), p)
	p = await(t, kube, p, time.Minute, "running", phase(corev1.PodRunning))
	if msg := awaitEvent(t, kube, p, "Unhealthy"); !strings.Contains(msg, "timed out after 1s") {
		t.Errorf("got event %q", msg)
	}
	// Each command runs for a little more than a second. If they were not killed, there would be more than 3.
	time.Sleep(8 * time.Second)
	out, _, _ := execIn(t, p, "c", nil, "sh", "-c", `ps | grep -c "[0-9] [s]leep 4711$"`)
	if n, err := strconv.Atoi(strings.TrimSpace(out)); err != nil || n > 3 {
		t.Errorf("%q probe commands run, want at most 3", out)
	}
}
