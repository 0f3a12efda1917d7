//test:lane test-docker
package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
)

// diary creates a directory, and returns it with an option that mounts it at /diary in all containers of a pod. The
// containers write there what the test checks.
func diary(t *testing.T) (dir string, mount option) {
	t.Helper()
	if err := os.MkdirAll("/tmp/nke2e-allowed", 0o777); err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("/tmp/nke2e-allowed", "diary")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir, func(p *corev1.Pod) {
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{
			Name: "diary", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}},
		})
		for _, list := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
			for i := range list {
				list[i].VolumeMounts = append(list[i].VolumeMounts,
					corev1.VolumeMount{Name: "diary", MountPath: "/diary"})
			}
		}
	}
}

// untilLetGo is the start of a script that waits for [letGo]. It holds a container in a state that a test must see.
const untilLetGo = "until [ -e /diary/go ]; do sleep 0.1; done; "

func letGo(t *testing.T, dir string) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(dir, "go"), nil, 0o644))
}

// readDiary returns the words in /diary/log. A container can be Ready before it has created the file.
func readDiary(t *testing.T, dir string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, "log"))
	if err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	return strings.Join(strings.Fields(string(data)), " ")
}

// untilSIGTERM returns a script that runs until SIGTERM, and then writes a name to the diary.
func untilSIGTERM(name string) string {
	return fmt.Sprintf(`trap 'echo %s >> /diary/log; exit 0' TERM; while :; do sleep 0.1; done`, name)
}

// execHook returns a hook that runs a shell script.
func execHook(script string) *corev1.LifecycleHandler {
	return &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"sh", "-c", script}}}
}

// When a pod is deleted, its main container stops after the preStop hook. Then the sidecars stop in reverse order.
func TestHooksAndTerminationOrder(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	dir, mount := diary(t)
	always := corev1.ContainerRestartPolicyAlways
	sidecar := func(name string) corev1.Container {
		c := container(name, untilSIGTERM(name))
		c.RestartPolicy = &always
		return c
	}
	restartAlways := restart(corev1.RestartPolicyAlways)
	p := create(t, kube, ns, pod("ordered", untilSIGTERM("main"), restartAlways, func(p *corev1.Pod) {
		unhurried(p)
		p.Spec.InitContainers = []corev1.Container{sidecar("one"), sidecar("two")}
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{
			PostStart: execHook("sleep 2; echo post >> /diary/log"),
			PreStop:   execHook("echo pre >> /diary/log; sleep 1"),
		}
	}, mount))
	p = await(t, kube, p, 40*time.Second, "ready", ready)
	if got := readDiary(t, dir); got != "post" {
		t.Errorf("the diary of the ready pod has %q, want the end of the postStart hook", got)
	}
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 30*time.Second)
	if got, want := readDiary(t, dir), "post pre main two one"; got != want {
		t.Errorf("got order %q, want %q", got, want)
	}
	awaitNoJob(t, nomad, jobID(cluster, p), 20*time.Second)
}

// When the main containers of a pod have ended, its sidecars stop one after another, each after its preStop hook.
func TestSidecarsOfFinishedPod(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	dir, mount := diary(t)
	always := corev1.ContainerRestartPolicyAlways
	for name, policy := range map[string]corev1.RestartPolicy{
		"never": corev1.RestartPolicyNever, "on-failure": corev1.RestartPolicyOnFailure,
	} {
		p := create(t, kube, ns, pod(name, "sleep 1; echo main >> /diary/log", restart(policy), func(p *corev1.Pod) {
			unhurried(p)
			for _, name := range []string{"one", "two"} {
				c := container(name, untilSIGTERM(name))
				c.RestartPolicy = &always
				c.Lifecycle = &corev1.Lifecycle{PreStop: execHook("echo stop-" + name + " >> /diary/log")}
				p.Spec.InitContainers = append(p.Spec.InitContainers, c)
			}
		}, mount))
		p = await(t, kube, p, 60*time.Second, "succeeded", phase(corev1.PodSucceeded))
		if got, want := readDiary(t, dir), "main stop-two two stop-one one"; got != want {
			t.Errorf("%s: got order %q, want %q", name, got, want)
		}
		for _, s := range p.Status.InitContainerStatuses {
			if s.State.Terminated == nil || s.State.Terminated.ExitCode != 0 || s.RestartCount != 0 {
				t.Errorf("%s: sidecar %s: got %+v, want exit code 0 without restarts", name, s.Name, s)
			}
		}
		if s := status(p, "c"); s.State.Terminated == nil || s.RestartCount != 0 {
			t.Errorf("%s: main container: got %+v, want terminated without restarts", name, s)
		}
		if err := os.Remove(filepath.Join(dir, "log")); err != nil {
			t.Fatal(err)
		}
	}
}

// The next container starts when the postStart hook of the previous one has ended.
func TestPostStartDelaysNextContainer(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	dir, mount := diary(t)
	p := create(t, kube, ns, pod("in-turn", "sleep 600", func(p *corev1.Pod) {
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: execHook("sleep 2; echo post >> /diary/log")}
		p.Spec.Containers = append(p.Spec.Containers, container("next", "echo next >> /diary/log; sleep 600"))
	}, mount))
	await(t, kube, p, 60*time.Second, "ready", ready)
	// A container is ready before its shell has run the first command.
	eventually(t, 10*time.Second, "both containers have written, in order", func() error {
		if got, want := readDiary(t, dir), "post next"; got != want {
			return fmt.Errorf("got order %q, want %q", got, want)
		}
		return nil
	})
}

// If a preStop hook does not end, the container is killed after the grace period.
//
//test:lane e2e-quiet test-speed
func TestHangingPreStopHook(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("hangs", "trap '' TERM; while :; do sleep 0.1; done", func(p *corev1.Pod) {
		grace := int64(4)
		p.Spec.TerminationGracePeriodSeconds = &grace
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{
			Exec: &corev1.ExecAction{Command: []string{"sleep", "600"}},
		}}
	}))
	p = await(t, kube, p, 40*time.Second, "ready", ready)
	begin := time.Now()
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 30*time.Second)
	took := time.Since(begin)
	if took < 4*time.Second {
		t.Errorf("the pod was deleted after %s, before the end of its grace period", took)
	}
	speed.AtMost(t, "the deletion", took, 10*time.Second)
}

// If a postStart hook fails, the container restarts.
func TestPostStartHookFails(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("post", "sleep 600", restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{
			Exec: &corev1.ExecAction{Command: []string{"false"}},
		}}
	}))
	await(t, kube, p, 60*time.Second, "restarted", restarted(1))
	awaitEvent(t, kube, p, "FailedPostStartHook")
}

// HTTP hooks run in the pod's network, and reach other pods there.
func TestHTTPHook(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	server := create(t, kube, ns, pod("server",
		`mkdir /www && touch /www/up /www/post /www/pre && exec httpd -f -vv -p 8080 -h /www`))
	server = await(t, kube, server, 40*time.Second, "ready", ready)
	awaitPage(t, server, 8080, "/up")
	get := func(path string) *corev1.LifecycleHandler {
		return &corev1.LifecycleHandler{HTTPGet: &corev1.HTTPGetAction{
			Host: server.Status.PodIP, Path: path, Port: intstr.FromInt32(8080),
		}}
	}
	p := create(t, kube, ns, pod("caller", idle, unhurried, func(p *corev1.Pod) {
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PostStart: get("/post"), PreStop: get("/pre")}
	}))
	p = await(t, kube, p, 40*time.Second, "ready", ready)
	awaitRequest := func(path string) {
		t.Helper()
		eventually(t, 15*time.Second, "the server has logged a request for "+path, func() error {
			if got := logs(t, kube, server, &corev1.PodLogOptions{}); !strings.Contains(got, "url:"+path) {
				return fmt.Errorf("got log %q", got)
			}
			return nil
		})
	}
	awaitRequest("/post")
	remove(t, kube, p, nil)
	awaitRequest("/pre")
}

// The hosts file has the kubelet's format and the pod's hostAliases. A container can mount another file in its place.
func TestHostsFile(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	dir, mount := diary(t)
	if err := os.WriteFile(filepath.Join(dir, "hosts"), []byte("192.0.2.9 mine\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	p := create(t, kube, ns, pod("hosts", "sleep 600", mount, func(p *corev1.Pod) {
		p.Spec.HostAliases = []corev1.HostAlias{{IP: "192.0.2.1", Hostnames: []string{"foo", "bar"}}}
		own := container("own", "sleep 600")
		own.VolumeMounts = []corev1.VolumeMount{{Name: "diary", MountPath: "/etc/hosts", SubPath: "hosts"}}
		p.Spec.Containers = append(p.Spec.Containers, own)
	}))
	p = await(t, kube, p, 40*time.Second, "ready", ready)
	got, _, _ := execIn(t, p, "c", nil, "cat", "/etc/hosts")
	for _, want := range []string{
		"# Kubernetes-managed hosts file.\n", "\n" + p.Status.PodIP + "\thosts\n", "192.0.2.1\tfoo\tbar\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got hosts file %q, want %q in it", got, want)
		}
	}
	if got, _, _ = execIn(t, p, "own", nil, "cat", "/etc/hosts"); got != "192.0.2.9 mine\n" {
		t.Errorf("got mounted hosts file %q", got)
	}
}

// An emptyDir volume with medium Memory is a tmpfs that the pod's containers share. It has a size limit, and keeps its
// files when a container restarts.
func TestMemoryVolume(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	size := resource.MustParse("8Mi")
	const script = `grep " /m " /proc/mounts >> /m/log; [ $(wc -l < /m/log) -ge 2 ] && sleep 600; sleep 0.2; exit 1`
	p := create(t, kube, ns, pod("memory", script, restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.Containers = append(p.Spec.Containers, container("other", "sleep 600"))
		p.Spec.Volumes = []corev1.Volume{{Name: "m", VolumeSource: corev1.VolumeSource{
			EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory, SizeLimit: &size},
		}}}
		for i := range p.Spec.Containers {
			p.Spec.Containers[i].VolumeMounts = []corev1.VolumeMount{{Name: "m", MountPath: "/m"}}
		}
	}))
	p = await(t, kube, p, 60*time.Second, "restarted and ready", func(p *corev1.Pod) bool {
		return status(p, "c").RestartCount == 1 && ready(p)
	})
	got, _, _ := execIn(t, p, "other", nil, "sh", "-c", "until [ $(wc -l </m/log) -ge 2 ]; do sleep 0.1; done; cat /m/log")
	lines := strings.Split(strings.TrimSpace(got), "\n")
	if len(lines) != 2 || !strings.HasPrefix(lines[0], "tmpfs /m tmpfs") {
		t.Errorf("the other container reads %q, want a line for each of two starts", got)
	}
	_, msg, code := execIn(t, p, "other", nil, "dd", "if=/dev/zero", "of=/m/big", "bs=1M", "count=20")
	if code == 0 || !strings.Contains(msg, "No space left") {
		t.Errorf("writing 20 MiB to a volume of 8 MiB: got exit code %d and %q, want no space left", code, msg)
	}
}

// A deletion can extend the grace period of the pod spec, which is also Nomad's kill timeout.
func TestLongerGracePeriod(t *testing.T) {
	t.Parallel()
	p := pod("slow", "trap 'sleep 5; exit 7' TERM; touch /ready; sleep 600 & wait", func(p *corev1.Pod) {
		p.Finalizers = []string{"example.com/keep"}
	})
	p = await(t, kube, create(t, kube, namespace(t, kube), p), time.Minute, "ready", ready)
	defer kubectl(t, "-n", p.Namespace, "patch", "pod", p.Name, "-p", `{"metadata": {"finalizers": null}}`)
	execIn(t, p, "c", nil, "sh", "-c", "until [ -e /ready ]; do sleep 0.1; done")
	remove(t, kube, p, new(int64(60)))
	p = await(t, kube, p, time.Minute, "failed", phase(corev1.PodFailed))
	if code := status(p, "c").State.Terminated.ExitCode; code != 7 {
		t.Errorf("got the exit code %d, want 7", code)
	}
}
