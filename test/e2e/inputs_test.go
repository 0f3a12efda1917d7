//test:lane test-docker
package e2e

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// putSecret creates or replaces a Secret.
func putSecret(t *testing.T, ns, name string, kind corev1.SecretType, data map[string]string) {
	t.Helper()
	s := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, Type: kind, StringData: data}
	_, err := kube.CoreV1().Secrets(ns).Update(t.Context(), s, metav1.UpdateOptions{})
	if apierrors.IsNotFound(err) {
		_, err = kube.CoreV1().Secrets(ns).Create(t.Context(), s, metav1.CreateOptions{})
	}
	must(t, err)
}

func envFromSecret(name string) option {
	return func(p *corev1.Pod) {
		ref := &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}}
		p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{SecretRef: ref}}
	}
}

// waits returns a check that the container c waits with a reason and a message that contain the given texts.
func waits(reason, message string) func(*corev1.Pod) bool {
	return func(p *corev1.Pod) bool {
		w := status(p, "c").State.Waiting
		return w != nil && strings.Contains(w.Reason, reason) && strings.Contains(w.Message, message)
	}
}

// A container gets the Secrets, labels and Services that exist when its turn comes.
func TestEnvironmentAtFirstStart(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const script = `echo "$0 $WORD $LABEL $LATER_SERVICE_PORT $(cat /v/file)"`
	p := create(t, kube, ns, pod("late", script, envFromSecret("late"),
		func(p *corev1.Pod) {
			prepare := container("prepare", "mkdir /v/made; echo sub >/v/made/file; until [ -e /go ]; do sleep 0.1; done")
			prepare.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
			p.Spec.InitContainers, p.Spec.Volumes = []corev1.Container{prepare}, []corev1.Volume{emptyDir("v")}
			c := &p.Spec.Containers[0]
			c.Args = []string{"$(WORD)"}
			c.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v", SubPathExpr: "$(WORD)"}}
			c.Env = []corev1.EnvVar{{Name: "LABEL", ValueFrom: &corev1.EnvVarSource{
				FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.labels['stage']"},
			}}}
		}))
	p = await(t, kube, p, time.Minute, "initializing without the Secret", running("prepare"))
	if !waits("PodInitializing", "")(p) {
		t.Errorf("the container does not wait for the init container: %s", describe(p))
	}
	execIn(t, p, "prepare", nil, "touch", "/go")
	await(t, kube, p, time.Minute, "held back", waits("CreateContainerConfigError", `secret "late" not found`))
	kubectl(t, "-n", ns, "label", "pod", p.Name, "stage=second")
	kubectl(t, "-n", ns, "create", "service", "clusterip", "later", "--tcp=81")
	putSecret(t, ns, "late", "", map[string]string{"WORD": "../escape"})
	await(t, kube, p, time.Minute, "refusing the subPath", waits("CreateContainerConfigError", "relative path"))
	putSecret(t, ns, "late", "", map[string]string{"WORD": "a\x00b"})
	await(t, kube, p, time.Minute, "refusing the NUL byte", waits("CreateContainerConfigError", "WORD has a NUL byte"))
	putSecret(t, ns, "late", "", map[string]string{"WORD": "made"})
	p = await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded))
	got := logs(t, kube, p, &corev1.PodLogOptions{})
	if got != "made made second 81 sub\n" || status(p, "c").RestartCount != 0 {
		t.Errorf("got %q, and %s", got, describe(p))
	}
}

// The environment can be large, is in no file of Nomad or Docker, and changes only when the container restarts.
func TestEnvironmentFromSecret(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	secret, large := "value-of-"+ns, strings.Repeat("x", 100_000)
	putSecret(t, ns, "s", "", map[string]string{"A": secret, "LARGE": large, "LARGER": large})
	p := create(t, kube, ns, pod("env", "until [ -e /end ]; do sleep 0.1; done", envFromSecret("s"),
		restart(corev1.RestartPolicyAlways)))
	p = await(t, kube, p, time.Minute, "ready", ready)
	show := func() string {
		out, _, _ := execIn(t, p, "c", nil, "sh", "-c", `echo "$A ${#LARGE} $B"`)
		return strings.TrimSpace(out)
	}
	variables, _, err := nomad.Variables().PrefixList("nomad/jobs/"+jobID(cluster, p), nil)
	if len(variables) > 0 || err != nil {
		t.Errorf("got the Variables %s, %v", toJSON(t, variables), err)
	}
	nomadDir, dockerDir := filepath.Dir(cluster.ImageCache()), cacheDir()+"/docker/containers"
	for _, dir := range []string{nomadDir, dockerDir} {
		searched := 0
		_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error { // other tests delete files
			if err != nil || !d.Type().IsRegular() {
				return nil
			}
			if info, err := d.Info(); err != nil || info.Size() > 4<<20 {
				return nil // a VM's disk
			}
			data, _ := os.ReadFile(path)
			if bytes.Contains(data, []byte(p.UID)) {
				searched++
			}
			if bytes.Contains(data, []byte(secret)) {
				t.Errorf("%s has the value of the Secret", path)
			}
			return nil
		})
		if searched == 0 {
			t.Errorf("%s has no file about the pod", dir)
		}
	}

	putSecret(t, ns, "s", "", map[string]string{"A": "new", "B": "added"})
	inputs := filepath.Join("/run/nomad-kubelet/volumes", p.Annotations["nomad-kubelet.io/allocation"], ".inputs/c.json")
	eventually(t, 20*time.Second, "the agent has the new values", func() error {
		if data, err := os.ReadFile(inputs); !bytes.Contains(data, []byte("B=added")) {
			return fmt.Errorf("not in %s (error: %v)", inputs, err)
		}
		return nil
	})
	if got := show(); got != secret+" 100000" {
		t.Errorf("a command in the running container got %q", got)
	}
	execIn(t, p, "c", nil, "sh", "-c", "(sleep 0.5; touch /end) >/dev/null 2>&1 &")
	p = await(t, kube, p, time.Minute, "restarted", func(p *corev1.Pod) bool { return restarted(1)(p) && ready(p) })
	if got := show(); got != "new 0 added" {
		t.Errorf("the restarted container got %q", got)
	}
}

// Without a limit, resourceFieldRef gives the allocatable resources. The node of this test has one client.
func TestResourceFieldsWithoutLimit(t *testing.T) {
	t.Parallel()
	p := create(t, kube, namespace(t, kube), pod("fields", `echo $cpu $memory`, func(p *corev1.Pod) {
		for _, name := range []string{"cpu", "memory"} {
			from := &corev1.EnvVarSource{ResourceFieldRef: &corev1.ResourceFieldSelector{Resource: "limits." + name}}
			p.Spec.Containers[0].Env = append(p.Spec.Containers[0].Env, corev1.EnvVar{Name: name, ValueFrom: from})
		}
	}))
	p = await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded))
	node, err := kube.CoreV1().Nodes().Get(t.Context(), p.Spec.NodeName, metav1.GetOptions{})
	must(t, err)
	want := fmt.Sprintln(node.Status.Allocatable.Cpu().Value(), node.Status.Allocatable.Memory().Value())
	if got := logs(t, kube, p, &corev1.PodLogOptions{}); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// firstLayoutClass is a RuntimeClass whose settings need a job of the first layout.
const firstLayoutClass = "first-layout"

// The pods of the first release have this layout. Their Variables must stay up to date.
func TestFirstLayout(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createRuntimeClass(t, kube, firstLayoutClass)
	putSecret(t, ns, "s", "", map[string]string{"A": "old"})
	p := pod("first", `echo $A; [ $A = new ]`, envFromSecret("s"), restart(corev1.RestartPolicyOnFailure))
	p.Spec.RuntimeClassName = new(firstLayoutClass)
	p = await(t, kube, create(t, kube, ns, p), time.Minute, "restarted", restarted(1))
	if _, _, err := nomad.Variables().Read("nomad/jobs/"+jobID(cluster, p), nil); err != nil {
		t.Errorf("the job has no Variable: %v", err)
	}
	putSecret(t, ns, "s", "", map[string]string{"A": "new"})
	p = await(t, kube, p, 2*time.Minute, "succeeded", phase(corev1.PodSucceeded))
	remove(t, kube, p, nil)
	awaitNoJob(t, nomad, jobID(cluster, p), time.Minute)
}
