//test:lane test-docker
package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The tests in this file are from bug reports of other projects, and from security reviews.

// Probes with pgrep -f (celery/celery#4079) require that no helper process has the command in its command line.
func TestExecAddsOneProcess(t *testing.T) {
	t.Parallel()
	const alone = `grep -l needle /proc/[0-9]*/cmdline >/dev/shm/found; [ $(wc -l </dev/shm/found) = 1 ]`
	p := create(t, kube, namespace(t, kube), pod("p", idle, func(p *corev1.Pod) {
		p.Spec.Containers[0].StartupProbe = &corev1.Probe{
			ProbeHandler: execProbe(alone), PeriodSeconds: 1, TimeoutSeconds: 10, FailureThreshold: 60,
		}
	}))
	await(t, kube, p, 60*time.Second, "ready", ready)
	if _, stderr, code := execIn(t, p, "c", nil, "sh", "-c", alone); code != 0 {
		t.Errorf("exec: got exit code %d: %s", code, stderr)
	}
}

// A typical PostgreSQL pod has a large /dev/shm (docker-library/postgres#416), and its data below a sub-path.
func TestDatabasePod(t *testing.T) {
	t.Parallel()
	const script = `set -e; dd if=/dev/zero of=/dev/shm/x bs=1M count=80
		[ -d /db/data ] || { mkdir -m 700 /db/data; exit 1; }
		echo $(df -m /dev/shm | awk 'END { print $2 }') $(stat -c '%a %u' /db/data) $(touch /x 2>&1)`
	p := create(t, kube, namespace(t, kube), pod("p", script, restart(corev1.RestartPolicyOnFailure), func(p *corev1.Pod) {
		id, c := new(int64(1001)), &p.Spec.Containers[0]
		p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: id, RunAsGroup: id, FSGroup: id}
		p.Spec.Volumes = []corev1.Volume{emptyDir("shm"), emptyDir("v")}
		p.Spec.Volumes[0].EmptyDir.Medium = corev1.StorageMediumMemory
		p.Spec.Volumes[0].EmptyDir.SizeLimit = new(resource.MustParse("100Mi"))
		c.VolumeMounts = []corev1.VolumeMount{
			{Name: "shm", MountPath: "/dev/shm"}, {Name: "v", MountPath: "/db", SubPath: "db"},
		}
		c.SecurityContext = &corev1.SecurityContext{ReadOnlyRootFilesystem: new(true)}
		c.Resources.Limits = corev1.ResourceList{"memory": resource.MustParse("200Mi")}
	}))
	await(t, kube, p, 90*time.Second, "succeeded", phase(corev1.PodSucceeded))
	const want = "100 700 1001 touch: /x: Read-only file system\n"
	if got := logs(t, kube, p, &corev1.PodLogOptions{}); !strings.Contains(got, want) {
		t.Errorf("got log %q, want %q", got, want)
	}
}

// As on a kubelet, a long termination message keeps its last 4096 bytes, and a silent run has no message.
func TestTerminationMessageOfEachRun(t *testing.T) {
	t.Parallel()
	dir, mount := diary(t)
	const script = `if [ -e /diary/ran ]; then until [ -e /diary/seen ]; do sleep 0.1; done; exit 2; fi
		touch /diary/ran; echo first run; { seq 5000; echo cause; } >/dev/termination-log; exit 1`
	p := create(t, kube, namespace(t, kube), pod("p", script, restart(corev1.RestartPolicyOnFailure), mount,
		func(p *corev1.Pod) {
			p.Spec.Containers[0].TerminationMessagePolicy = corev1.TerminationMessageFallbackToLogsOnError
		}))
	message := func(code int32) (text string) {
		await(t, kube, p, 90*time.Second, "terminated", func(p *corev1.Pod) bool {
			last := status(p, "c").LastTerminationState.Terminated
			if last != nil {
				text = last.Message
			}
			return last != nil && last.ExitCode == code
		})
		return text
	}
	if got := message(1); len(got) != 4096 || !strings.HasSuffix(got, "5000\ncause\n") {
		t.Errorf("first run: got %d bytes: %q", len(got), got)
	}
	must(t, os.WriteFile(dir+"/seen", nil, 0o644))
	if got := message(2); got != "" {
		t.Errorf("second run: got %q, want no message", got)
	}
}

// Two runs can start and end in the same second. The status must show the result of the second one.
//
//test:lane e2e-quiet
func TestShortSecondRun(t *testing.T) {
	// Not parallel: on a busy machine, the restart takes more than a second.
	ns := namespace(t, kube)
	for i := range 5 {
		_, mount := diary(t)
		p := create(t, kube, ns, pod(fmt.Sprint("p", i), "[ -e /diary/ran ] || { touch /diary/ran; exit 1; }",
			restart(corev1.RestartPolicyOnFailure), mount))
		p = await(t, kube, p, 60*time.Second, "succeeded", phase(corev1.PodSucceeded))
		if s := status(p, "c"); s.RestartCount != 1 || s.LastTerminationState.Terminated.ExitCode != 1 {
			t.Errorf("want one restart after exit code 1, got %s", describe(p))
		}
	}
}

// Jobs refer to Nomad's variables. A pod that sets them must not get into the namespaces of another pod.
func TestVariablesOfNomad(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	shared := func(p *corev1.Pod) {
		p.Spec.ShareProcessNamespace = new(true)
		p.Spec.HostAliases = []corev1.HostAlias{{IP: "127.0.0.1", Hostnames: []string{"any"}}}
	}
	victim := await(t, kube, create(t, kube, ns, pod("victim", idle, shared)), 60*time.Second, "ready", ready)
	allocs, _, err := nomad.Jobs().Allocations(jobID(cluster, victim), false, nil)
	must(t, err)
	id := allocs[0].ID
	_, err = kube.CoreV1().ConfigMaps(ns).Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "id"}, Data: map[string]string{"NOMAD_ALLOC_ID": id},
	}, metav1.CreateOptions{})
	must(t, err)
	const script = "echo $NOMAD_ALLOC_ID; for n in net pid ipc; do readlink /proc/self/ns/$n; done"
	theirs, _, _ := execIn(t, victim, "c", nil, "sh", "-c", script)
	for name, change := range map[string]func(*corev1.Container){
		"env": func(c *corev1.Container) { c.Env = []corev1.EnvVar{{Name: "NOMAD_ALLOC_ID", Value: id}} },
		"env-from": func(c *corev1.Container) {
			ref := &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "id"}}
			c.EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: ref}}
		},
	} {
		p := create(t, kube, ns, pod(name, script, shared, func(p *corev1.Pod) { change(&p.Spec.Containers[0]) }))
		await(t, kube, p, 60*time.Second, "succeeded", phase(corev1.PodSucceeded))
		got := strings.Fields(logs(t, kube, p, &corev1.PodLogOptions{}))
		if len(got) != 4 || got[0] != id || len(strings.Fields(theirs)) != 3 {
			t.Fatalf("%s: got %q, and %q in the other pod", name, got, theirs)
		}
		for _, own := range got[1:] {
			if strings.Contains(theirs, own) {
				t.Errorf("%s: the pod is in namespace %s of the other pod", name, own)
			}
		}
	}
}
