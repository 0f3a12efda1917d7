package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// awaitMetric waits until nomad-kubelet reports all lines.
func (h *testCluster) awaitMetric(t *testing.T, lines ...string) {
	t.Helper()
	for _, line := range lines {
		eventually(t, time.Minute, "a metric has its value", func() error { return h.hasMetric("nomad_kubelet_" + line) })
	}
}

// testAgentConnections follows one pod through faults of both connections to its agent, and through new leaders.
func (h *testCluster) testAgentConnections(t *testing.T) {
	ns := namespace(t, h.kube)
	settings := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "settings"}, Data: map[string]string{"key": "old"}}
	_, err := h.kube.CoreV1().ConfigMaps(ns).Create(t.Context(), settings, metav1.CreateOptions{})
	must(t, err)
	p := create(t, h.kube, ns, pod("p", "echo hello; truncate -s 4G /tmp/large; "+idle, func(p *corev1.Pod) {
		p.Spec.AutomountServiceAccountToken = new(true)
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
			ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "settings"}},
		}}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/settings"}}
	}))
	p = await(t, h.kube, p, time.Minute, "ready", ready)
	t.Run("no gVisor", h.testNoGVisor)
	args := func(more ...string) []string {
		return append([]string{"--kubeconfig", h.KubeconfigFile(), "-n", ns}, more...)
	}
	cat := func(file string) string { return kubectl(t, args("exec", "p", "--", "cat", file)...) }
	breakStreams := func(fault func()) {
		t.Helper()
		file := filepath.Join(t.TempDir(), "large")
		command := startKubectl(t, nil, args("exec", "p", "--", "sh", "-c", "echo begun; sleep 1d")...)
		command.awaitOutput(t, "begun", 30*time.Second)
		cp := startKubectl(t, nil, args("cp", "p:/tmp/large", file)...)
		eventually(t, 30*time.Second, "the copy has begun", func() error { _, err := os.Stat(file); return err })
		fault()
		for _, b := range []*background{command, cp} {
			if b.awaitExit(t, 30*time.Second) == nil {
				t.Errorf("kubectl %s has succeeded although its stream broke", b.args)
			}
		}
		command.awaitOutput(t, "the connection to the container broke", time.Second)
	}
	const tokenFile = "/var/run/secrets/kubernetes.io/serviceaccount/token"
	const direct = `agents_direct{node="nomad"} `

	t.Log("Streams do not need Nomad.")
	h.awaitMetric(t, direct+"1")
	var token string
	func() {
		must(t, h.Signal(devcluster.Nomad, syscall.SIGSTOP))
		defer func() { must(t, h.Signal(devcluster.Nomad, syscall.SIGCONT)) }()
		token = cat(tokenFile)
		if got := logs(t, h.kube, p, &corev1.PodLogOptions{}); got != "hello\n" {
			t.Errorf("got the log %q", got)
		}
	}()

	t.Log("A new leader keeps the files and the address.")
	breakStreams(func() { h.kill(t, devcluster.NomadKubelet) })
	h.start(t, devcluster.NomadKubelet)
	h.awaitMetric(t, direct+"1", "caches_synced 1", "pods_to_catch_up 0")
	if cat(tokenFile) != token {
		t.Error("the new leader has replaced a valid token")
	}
	if got := await(t, h.kube, p, time.Minute, "ready", ready).Status.PodIP; got != p.Status.PodIP {
		t.Errorf("got the address %q, want %q", got, p.Status.PodIP)
	}

	t.Log("A new leader sends what has changed. With noDirectStreams, streams pass through Nomad.")
	must(t, h.Stop(t.Context(), devcluster.NomadKubelet))
	settings.Data["key"] = "new"
	_, err = h.kube.CoreV1().ConfigMaps(ns).Update(t.Context(), settings, metav1.UpdateOptions{})
	must(t, err)
	cfg := h.Config()
	cfg.HealthAddress, cfg.Kubelet.NoDirectStreams = healthAddress(h.opts), true
	text, err := yaml.Marshal(cfg)
	must(t, errors.Join(err, os.WriteFile(h.ConfigFile(), text, 0o644)))
	h.start(t, devcluster.NomadKubelet)
	h.awaitMetric(t, "caches_synced 1", "pods_to_catch_up 0")
	if got := cat("/settings/key"); got != "new" {
		t.Errorf("got the file %q, want new", got)
	}
	h.awaitMetric(t, direct+"0")
	awaitLock := h.runWithoutClaimLock(t, ns)
	breakStreams(func() { must(t, h.KillAgent()) })
	awaitLock()
}
