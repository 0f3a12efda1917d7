//test:lane test-docker
package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// debug adds an ephemeral container to a pod, as kubectl debug does.
func debug(t *testing.T, k kubernetes.Interface, p *corev1.Pod, name, target, script string,
	change func(*corev1.EphemeralContainer)) {
	t.Helper()
	ec := corev1.EphemeralContainer{TargetContainerName: target}
	ec.Name, ec.Image, ec.Command = name, image, []string{"sh", "-c", script}
	if change != nil {
		change(&ec)
	}
	patch, err := json.Marshal(map[string]any{
		"spec": map[string]any{"ephemeralContainers": []corev1.EphemeralContainer{ec}},
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = k.CoreV1().Pods(p.Namespace).Patch(t.Context(), p.Name, types.StrategicMergePatchType, patch,
		metav1.PatchOptions{}, "ephemeralcontainers")
	if err != nil {
		t.Fatal(err)
	}
}

func ephemeralState(p *corev1.Pod, name string) corev1.ContainerState {
	return translate.EphemeralStatus(p, name).State
}

// ephemeralRunning returns a check that an ephemeral container runs.
func ephemeralRunning(name string) func(*corev1.Pod) bool {
	return func(p *corev1.Pod) bool { return ephemeralState(p, name).Running != nil }
}

func TestEphemeralContainers(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	if _, err := kube.CoreV1().Secrets(ns).Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "sec"}, StringData: map[string]string{"password": "hunter2"},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	const server = `echo index > /data/index.html; exec httpd -f -p 8080 -h /data`
	p := create(t, kube, ns, pod("web", server, restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{
			emptyDir("data"),
			{Name: "sec", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "sec"}}},
		}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{
			{Name: "data", MountPath: "/data"}, {Name: "sec", MountPath: "/sec"},
		}
		p.Spec.HostAliases = []corev1.HostAlias{{IP: "192.0.2.7", Hostnames: []string{"alias.example"}}}
	}))
	p = await(t, kube, p, 60*time.Second, "ready", ready)

	const script = `echo "word: $PASSWORD"; echo bye > /dev/termination-log; ` +
		`until [ -e /theirs/end ]; do sleep 0.1; done; exit 7`
	debug(t, kube, p, "debug", "c", script, func(ec *corev1.EphemeralContainer) {
		ec.Env = []corev1.EnvVar{
			{Name: "PASSWORD", ValueFrom: envSecret("sec", "password")},
			{Name: "POD_IP", ValueFrom: envField("status.podIP")},
		}
		ec.VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/theirs"}, {Name: "sec", MountPath: "/sec"}}
	})
	p = await(t, kube, p, 60*time.Second, "running container debug", ephemeralRunning("debug"))
	if !ready(p) || p.Status.Phase != corev1.PodRunning {
		t.Errorf("the pod is no longer ready\n%s", describe(p))
	}
	for script, want := range map[string]string{
		`echo marco`:                                    "marco\n",
		`wget -q -O - http://127.0.0.1:8080/`:           "index\n",
		`ps | grep -c "[h]ttpd -f"`:                     "1\n",
		`cat /theirs/index.html; touch /theirs/x`:       "index\n",
		`cat /sec/password`:                             "hunter2",
		`touch /sec/x 2>/dev/null || echo no`:           "no\n",
		`printf %s "$POD_IP"`:                           p.Status.PodIP,
		`grep -c "^192.0.2.7.alias.example" /etc/hosts`: "1\n",
		`hostname`:                         "web\n",
		`ip -4 addr | grep -c "$POD_IP/"`:  "1\n",
		`cat /proc/1/root/data/index.html`: "index\n",
		`diff /etc/resolv.conf /proc/1/root/etc/resolv.conf && echo same`: "same\n",
	} {
		if out, errOut, code := execIn(t, p, "debug", nil, "sh", "-c", script); out != want || errOut != "" {
			t.Errorf("%s: got %q, want %q (exit code %d, stderr %q)", script, out, want, code, errOut)
		}
	}
	if out, _, _ := execIn(t, p, "c", nil, "sh", "-c", "ls /data"); out != "index.html\nx\n" {
		t.Errorf("the target container sees %q in the volume, want index.html and x", out)
	}
	eventually(t, 10*time.Second, "the log is complete", func() error {
		if got := logs(t, kube, p, &corev1.PodLogOptions{Container: "debug"}); got != "word: hunter2\n" {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
	id := translate.EphemeralJobID(cluster.ClusterID(), p.UID, "debug")
	job, _, err := nomad.Jobs().Info(id, nil)
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(toJSON(t, job), "hunter2") {
		t.Error("the job contains the value of the Secret")
	}

	// The container exits. Its status and its log stay.
	execIn(t, p, "c", nil, "touch", "/data/end")
	p = await(t, kube, p, 30*time.Second, "reporting the end of container debug", func(p *corev1.Pod) bool {
		return ephemeralState(p, "debug").Terminated != nil
	})
	end := ephemeralState(p, "debug").Terminated
	if end.ExitCode != 7 || end.Reason != "Error" || end.Message != "bye\n" {
		t.Errorf("got termination state %+v, want exit code 7, reason Error and message bye", end)
	}
	if got := logs(t, kube, p, &corev1.PodLogOptions{Container: "debug"}); got != "word: hunter2\n" {
		t.Errorf("got log %q of the terminated container", got)
	}
	if st := status(p, "c"); !ready(p) || st.RestartCount != 0 || st.State.Running == nil {
		t.Errorf("the target container must not change\n%s", describe(p))
	}

	// A running ephemeral container is deleted with its pod.
	begin := time.Now()
	debug(t, kube, p, "second", "", "while true; do echo polo; sleep 2; done", func(ec *corev1.EphemeralContainer) {
		ec.Stdin, ec.TTY = true, true
	})
	await(t, kube, p, 60*time.Second, "running container second", ephemeralRunning("second"))
	t.Logf("the second ephemeral container started after %d ms", time.Since(begin).Milliseconds())
	if out, _, _ := execIn(t, p, "second", nil, "echo", "marco"); out != "marco\n" {
		t.Errorf("exec in a container with a terminal: got %q", out)
	}
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 30*time.Second)
	for _, id := range []string{jobID(cluster, p), id, translate.EphemeralJobID(cluster.ClusterID(), p.UID, "second")} {
		awaitNoJob(t, nomad, id, 20*time.Second)
	}
}

// The status of an ephemeral container reports why it cannot run. The pod keeps running.
func TestEphemeralContainersThatCannotRun(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("p", "exec sleep 3600", restart(corev1.RestartPolicyAlways)))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	debug(t, kube, p, "root", "", "true", func(ec *corev1.EphemeralContainer) {
		ec.SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
	})
	debug(t, kube, p, "none", "", "true", func(ec *corev1.EphemeralContainer) { ec.Image = "registry.invalid/none:1" })
	debug(t, kube, p, "waits", "", "exit 3", func(ec *corev1.EphemeralContainer) {
		ec.EnvFrom = envFromConfigMap("", "later")
	})
	p = await(t, kube, p, 90*time.Second, "reporting the three reasons", func(p *corev1.Pod) bool {
		root, none := ephemeralState(p, "root").Terminated, ephemeralState(p, "none").Waiting
		waits := ephemeralState(p, "waits").Waiting
		return root != nil && root.Reason == "UnsupportedByNomad" &&
			strings.Contains(root.Message, "hostAccess.privileged") &&
			none != nil && none.Reason == "ErrImagePull" && waits != nil && waits.Reason == "CreateContainerConfigError"
	})
	if !ready(p) {
		t.Errorf("the pod is no longer ready\n%s", describe(p))
	}
	if msg := awaitEvent(t, kube, p, "UnsupportedByNomad"); !strings.Contains(msg, "spec.ephemeralContainers[root]") {
		t.Errorf("got event %q, want the field spec.ephemeralContainers[root]", msg)
	}
	cm := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "later"}}
	if _, err := kube.CoreV1().ConfigMaps(ns).Create(t.Context(), cm, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	await(t, kube, p, 60*time.Second, "reporting exit code 3 of container waits", func(p *corev1.Pod) bool {
		end := ephemeralState(p, "waits").Terminated
		return end != nil && end.ExitCode == 3
	})
	// nomad-kubelet retries the image pull with the kubelet's back-off.
	await(t, kube, p, 60*time.Second, "in back-off", func(p *corev1.Pod) bool {
		w := ephemeralState(p, "none").Waiting
		return w != nil && w.Reason == "ImagePullBackOff"
	})
}

// If nomad-kubelet is killed while an ephemeral container is registered, runs, or ends, the container nevertheless runs
// exactly once. It counts its runs in a volume.
func (h *testCluster) testEphemeralContainersAndKill(t *testing.T) {
	ns := namespace(t, h.kube)
	data := func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{emptyDir("data")}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	}
	p := create(t, h.kube, ns, pod("p", "exec sleep 3600", restart(corev1.RestartPolicyAlways), data))
	p = await(t, h.kube, p, 60*time.Second, "ready", ready)
	mount := func(ec *corev1.EphemeralContainer) {
		ec.VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	}
	restartNomadKubelet := func() {
		h.kill(t, devcluster.NomadKubelet)
		h.start(t, devcluster.NomadKubelet)
	}
	// Kill nomad-kubelet immediately after the container was added.
	debug(t, h.kube, p, "first", "",
		"echo run >> /data/first; until [ -e /data/end ]; do sleep 0.1; done; exit 5", mount)
	restartNomadKubelet()
	p = await(t, h.kube, p, 60*time.Second, "running container first", ephemeralRunning("first"))
	// Kill it while the first container runs. The second one is added meanwhile, and ends both.
	h.kill(t, devcluster.NomadKubelet)
	id := translate.EphemeralJobID(h.ClusterID(), p.UID, "first")
	debug(t, h.kube, p, "second", "", "echo run >> /data/second; touch /data/end; exit 6", mount)
	h.start(t, devcluster.NomadKubelet)
	awaitEnd := func(name string, code int32) {
		t.Helper()
		p = await(t, h.kube, p, 60*time.Second, "reporting the end of container "+name, func(p *corev1.Pod) bool {
			end := ephemeralState(p, name).Terminated
			return end != nil && end.ExitCode == code
		})
	}
	awaitEnd("second", 6)
	awaitEnd("first", 5)
	// Kill it after the status was reported. The container must not run again, even if Nomad has deleted its job.
	if _, _, err := h.nomad.Jobs().Deregister(id, true, nil); err != nil {
		t.Fatal(err)
	}
	restartNomadKubelet()
	debug(t, h.kube, p, "third", "", "cat /data/first /data/second", mount)
	awaitEnd("third", 0)
	eventually(t, 10*time.Second, "the volume has one run of each container", func() error {
		if got := logs(t, h.kube, p, &corev1.PodLogOptions{Container: "third"}); got != "run\nrun\n" {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
	remove(t, h.kube, p, nil)
	awaitGone(t, h.kube, p, 30*time.Second)
	for _, id := range []string{jobID(h.Cluster, p), id, translate.EphemeralJobID(h.ClusterID(), p.UID, "third")} {
		awaitNoJob(t, h.nomad, id, 20*time.Second)
	}
}
