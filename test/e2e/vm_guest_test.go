package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// guestSecret is the value in the Secret of [createGuestObjects]. Shells and files must not change it.
const guestSecret = "s3cret 'quoted' \"$(x)\"\nsecond"

// createGuestObjects creates the ConfigMap and the Secret that [guestPod] uses.
func createGuestObjects(t *testing.T, ns string) {
	t.Helper()
	if _, err := kube.CoreV1().ConfigMaps(ns).Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "conf"}, Data: map[string]string{"greeting": "hello", "gone-later": "x"},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := kube.CoreV1().Secrets(ns).Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "sec"}, StringData: map[string]string{"key": guestSecret},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// guestPod adds an environment and volumes of every type to a VM pod.
func guestPod(p *corev1.Pod) {
	p.Labels = map[string]string{"color": "blue"}
	p.Annotations[translate.AnnotationVMReady] = "agent"
	labels := corev1.DownwardAPIVolumeFile{
		Path: "a/labels", FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.labels"}}
	p.Spec.Volumes = []corev1.Volume{
		configMapVolume("conf"),
		{Name: "sec", VolumeSource: corev1.VolumeSource{
			Secret: &corev1.SecretVolumeSource{SecretName: "sec", DefaultMode: new(int32(0o400))}}},
		{Name: "all", VolumeSource: corev1.VolumeSource{
			Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
				{DownwardAPI: &corev1.DownwardAPIProjection{Items: []corev1.DownwardAPIVolumeFile{labels}}},
				{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token"}},
			}}}},
		{Name: "data", VolumeSource: corev1.VolumeSource{
			EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: new(resource.MustParse("64Mi"))}}},
		{Name: "mem", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{
			Medium: corev1.StorageMediumMemory, SizeLimit: new(resource.MustParse("8Mi"))}}},
	}
	c := &p.Spec.Containers[0]
	c.VolumeMounts = []corev1.VolumeMount{
		{Name: "conf", MountPath: "/etc/conf"}, {Name: "conf", MountPath: "/etc/one file", SubPath: "greeting"},
		{Name: "sec", MountPath: "/sec"}, {Name: "all", MountPath: "/all"},
		{Name: "data", MountPath: "/data", SubPath: "sub"}, {Name: "mem", MountPath: "/mem"},
	}
	c.Env = []corev1.EnvVar{
		{Name: "KEY", ValueFrom: envSecret("sec", "key")},
		{Name: "POD_IP", ValueFrom: envField("status.podIP")}, {Name: "HOST_IP", ValueFrom: envField("status.hostIP")},
		{Name: "odd-name.1", Value: "at $(POD_IP)"},
	}
	c.EnvFrom = envFromConfigMap("C_", "conf")
	c.ReadinessProbe.Exec.Command = []string{"test", "-e", "/etc/conf/greeting"}
}

// A guest has the environment and the volumes of its container. It gets changes of ConfigMaps while it runs. Its
// emptyDir volumes keep their files when the VM restarts, except those in memory.
//
//test:lane e2e-heavy
func TestVirtualMachineVolumes(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createGuestObjects(t, ns)
	p := create(t, kube, ns, vmPod("vm", guestPod, restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.Containers[0].ReadinessProbe.FailureThreshold = 1
	}))
	logConsoleOnFailure(t, p)
	p = await(t, kube, p, 120*time.Second, "ready", ready)
	run := func(script string) string {
		t.Helper()
		out, errOut, code := execIn(t, p, "c", nil, "sh", "-c", script)
		if code != 0 {
			t.Errorf("%s: exit code %d, stdout %q, stderr %q", script, code, out, errOut)
		}
		return out
	}
	check := func(script, want string) {
		t.Helper()
		if got := run(script); got != want {
			t.Errorf("%s: got %q, want %q", script, got, want)
		}
	}
	check(`printf %s "$KEY"`, guestSecret)
	check(`printf %s "$C_greeting $POD_IP $HOST_IP"`, "hello "+p.Status.PodIP+" "+p.Status.HostIP)
	if out, _, _ := execIn(t, p, "c", nil, "env"); !strings.Contains(out, "odd-name.1=at "+p.Status.PodIP+"\n") {
		t.Errorf("got environment %q, want it to contain odd-name.1", out)
	}
	check(`. /run/nomad-kubelet/env; printf %s "$KEY"`, guestSecret)
	check("cat /etc/conf/greeting '/etc/one file' /sec/key; stat -Lc %a /sec/key; sed -n 1p /all/a/labels",
		"hellohello"+guestSecret+"400\ncolor=\"blue\"\n")
	check("ls /etc/conf; ls /all; wc -c </all/token | awk '{print ($1>100)}'", "gone-later\ngreeting\na\ntoken\n1\n")
	check("touch /etc/conf/x 2>&1 || true", "touch: /etc/conf/x: Read-only file system\n")
	check("echo kept >/data/file; echo memory >/mem/file; df -m /data | awk 'END{print ($2>40 && $2<=64)}'; "+
		"df -m /mem | awk 'END{print $2}'; sync", "1\n8\n")

	changed := time.Now()
	conf, err := kube.CoreV1().ConfigMaps(ns).Get(t.Context(), "conf", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	conf.Data = map[string]string{"greeting": "good bye", "new": "y"}
	if _, err := kube.CoreV1().ConfigMaps(ns).Update(t.Context(), conf, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, 60*time.Second, "the guest has the change", func() error {
		if got := run("cat /etc/conf/*; ls /etc/conf"); got != "good byeygreeting\nnew\n" {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
	t.Logf("the guest had the change after %.1f s", time.Since(changed).Seconds())

	// A guest that does not respond gets the change later.
	run("(sleep 1; kill -STOP $PPID; sleep 40; kill -CONT $PPID) >/dev/null 2>&1 &")
	await(t, kube, p, 30*time.Second, "not ready", func(p *corev1.Pod) bool { return !ready(p) })
	conf.Data["greeting"], conf.ResourceVersion = "late", ""
	if _, err := kube.CoreV1().ConfigMaps(ns).Update(t.Context(), conf, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, 120*time.Second, "the guest has the second change", func() error {
		if got, _, _ := execIn(t, p, "c", nil, "cat", "/etc/conf/greeting"); got != "late" {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})

	_, _, _ = execIn(t, p, "c", nil, "sh", "-c", "(sleep 1; echo c >/proc/sysrq-trigger) >/dev/null 2>&1 &")
	p = await(t, kube, p, 60*time.Second, "restarted", func(p *corev1.Pod) bool {
		return status(p, "c").RestartCount == 1
	})
	p = await(t, kube, p, 120*time.Second, "ready again", ready)
	check("cat /etc/conf/greeting /data/file; ls /mem", "latekept\n")

	job, _, err := nomad.Jobs().Info(jobID(cluster, p), nil)
	if err != nil || strings.Contains(toJSON(t, job), "s3cret") {
		t.Errorf("want a job without the value of the Secret (error: %v)", err)
	}
	vars, _, err := nomad.Variables().PrefixList("nomad/jobs/"+jobID(cluster, p), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range vars {
		got, _, err := nomad.Variables().Read(v.Path, nil)
		// czNjcmV0 is s3cret in base64.
		if err != nil || strings.Contains(toJSON(t, got), "czNjcmV0") || strings.Contains(toJSON(t, got), "s3cret") {
			t.Errorf("want Variable %s without the value of the Secret (error: %v)", v.Path, err)
		}
	}
	out := logs(t, kube, p, &corev1.PodLogOptions{})
	if strings.Contains(out, "s3cret") || strings.Contains(out, "nomad-kubelet:") {
		t.Errorf("got log %q, want only the console, without the value of the Secret", out)
	}
}

// logConsoleOnFailure logs the end of a VM's console if the test fails.
func logConsoleOnFailure(t *testing.T, p *corev1.Pod) {
	t.Cleanup(func() {
		if t.Failed() {
			logs := kube.CoreV1().Pods(p.Namespace).GetLogs(p.Name, &corev1.PodLogOptions{})
			data, _ := logs.DoRaw(context.Background()) // the context of the test is canceled
			t.Logf("console: %q", data[max(0, len(data)-3000):])
		}
	})
}

// The command of the container runs in the guest and writes to the log. When it exits, the VM ends, and the container
// has the exit code of the command.
//
//test:lane e2e-long
func TestVirtualMachineCommand(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createGuestObjects(t, ns)
	for _, tc := range []struct {
		code  int32
		phase corev1.PodPhase
	}{{0, corev1.PodSucceeded}, {3, corev1.PodFailed}} {
		name := fmt.Sprintf("code-%d", tc.code)
		p := create(t, kube, ns, vmPod(name, guestPod, restart(corev1.RestartPolicyNever), func(p *corev1.Pod) {
			c := &p.Spec.Containers[0]
			c.WorkingDir, c.ReadinessProbe = "/work", nil
			c.Command = []string{"sh", "-c",
				`pwd; echo "$1 $C_greeting $2"; echo last words >/dev/termination-log; exit "$3"`, "sh"}
			c.Args = []string{"it's", "$(C_greeting) $$(x)", fmt.Sprint(tc.code)}
		}))
		p = await(t, kube, p, 150*time.Second, string(tc.phase), phase(tc.phase))
		st := status(p, "c")
		if end := st.State.Terminated; end == nil || end.ExitCode != tc.code || end.Message != "last words\n" ||
			st.RestartCount != 0 {
			t.Errorf("got %+v, want exit code %d with the termination message, without restarts", st, tc.code)
		}
		// The guest's shell writes its prompt to the same console, sometimes between the lines of the command.
		out := logs(t, kube, p, &corev1.PodLogOptions{})
		if !strings.Contains(out, "/work\r\n") || !strings.Contains(out, "it's hello hello $(x)\r\n") ||
			!strings.Contains(out, "demo-vm powers off") || strings.Contains(out, "nomad-kubelet:") {
			t.Errorf("exit code %d: got log %q", tc.code, out[max(0, len(out)-500):])
		}
	}
	p := create(t, kube, ns, vmPod("again", restart(corev1.RestartPolicyOnFailure), func(p *corev1.Pod) {
		c := &p.Spec.Containers[0]
		c.ReadinessProbe, c.Command = nil, []string{"sh", "-c", "[ -e /data/ran ] || { touch /data/ran; exit 2; }"}
		p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
			EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: new(resource.MustParse("16Mi"))}}}}
		c.VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	}))
	p = await(t, kube, p, 180*time.Second, "succeeded", phase(corev1.PodSucceeded))
	if st := status(p, "c"); st.RestartCount != 1 || st.LastTerminationState.Terminated == nil ||
		st.LastTerminationState.Terminated.ExitCode != 2 {
		t.Errorf("got %+v, want 1 restart after exit code 2", st)
	}
}
