//test:lane test-docker test-vm-pods
package e2e

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fsnotify/fsnotify"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/standin"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// withEachRuntime runs a test for a container, and for a pod with all rights in its own kernel.
func withEachRuntime(t *testing.T, test func(t *testing.T, ns string, runtime option)) {
	t.Parallel()
	for name, runtime := range map[string]option{"runc": func(*corev1.Pod) {}, "own kernel": allRights} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, namespace(t, kube), runtime)
		})
	}
}

// onClientMachine runs a script that can use the cluster's Docker. It returns the words of the output.
func onClientMachine(t *testing.T, script string, args ...string) string {
	t.Helper()
	cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST="+cluster.DockerHost())
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.Join(strings.Fields(string(out)), " ")
}

// dockerIDOf waits until Docker runs the container c of a pod, or its sleeper.
func dockerIDOf(t *testing.T, p *corev1.Pod) (id string) {
	t.Helper()
	eventually(t, sandboxStart, "Docker runs the container", func() error {
		allocs, _, err := nomad.Jobs().Allocations(jobID(cluster, p), false, nil)
		if len(allocs) != 1 {
			return fmt.Errorf("got %d allocations and error %v", len(allocs), err)
		}
		if id = onClientMachine(t, `docker ps --no-trunc -qf "name=c-$1"`, allocs[0].ID); id == "" {
			return fmt.Errorf("none of pod %s", p.Name)
		}
		return nil
	})
	return id
}

// The sleeper takes nothing from the image, and has limits and no privileges.
func TestSleeperIsConfined(t *testing.T) {
	withEachRuntime(t, func(t *testing.T, ns string, runtime option) {
		busybox, err := devcluster.StaticBusybox()
		must(t, err)
		image := ns + ":1"
		t.Cleanup(func() { _ = cluster.RemoveImage(context.Background(), image) })
		onClientMachine(t, `cd "$1"; mkdir own; cp "$2" sh; ln -s /proc/self/cwd/own .k8s
			printf '#!/sh\necho of the image; while :; do :; done\n' >own/program; chmod 755 . own/program
			tar -c . | docker import -c 'ENV GODEBUG=inittrace=1' -c 'HEALTHCHECK CMD ["/sh"]' - "$3"`,
			t.TempDir(), busybox, image)
		p := pod("p", "", runtime, envFromSecret("late"))
		c := &p.Spec.Containers[0]
		c.Image, c.Command, c.TTY = image, []string{"/sh", "-c", "true"}, true
		c.Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("24Mi")}
		c.Resources.Requests = nil
		p = await(t, kube, create(t, kube, ns, p), sandboxStart, "waiting", waits("ConfigError", "late"))
		id := dockerIDOf(t, p)
		checks := map[string]string{
			`docker logs $1`: "",
			`docker exec $1 /sh -c true 2>&1 | grep -o 'has not started'`: "has not started",
			`group() { echo /sys/fs/cgroup/$1$(grep ":$1:" cgroup | cut -d: -f3); }
			cat $(group memory)/memory.limit_in_bytes $(group pids)/pids.max 2>/dev/null ||
			cat $(group)/memory.max $(group)/pids.max`: "33554432 64",
			`ip=$(nsenter --net=ns/net ip -o -4 address show scope global); echo $ip`: "",
			`cat comm; LC_ALL=C ls -A root/`:                                          "sleeper .k8s dev proc",
			`grep -E '^(Uid|Gid|CapPrm|CapBnd|NoNewPrivs)' status | cut -f2`:          "65534 65534 0000000000000000 0000000000000000 1",
		}
		for script, want := range checks {
			eventually(t, sandboxStart/4, script, func() error {
				if got := onClientMachine(t, `cd /proc/$(docker inspect -f '{{.State.Pid}}' $1); `+script, id); got != want {
					return fmt.Errorf("got %q, want %q", got, want)
				}
				return nil
			})
		}
		putSecret(t, ns, "late", "", nil)
		await(t, kube, p, sandboxStart, "succeeded", phase(corev1.PodSucceeded))
	})
}

// The start, hooks, probes and exec get a Secret, but no file on a disk does.
func TestSecretStaysInMemory(t *testing.T) {
	withEachRuntime(t, func(t *testing.T, ns string, runtime option) {
		secret := rand.Text()
		putSecret(t, ns, "s", "", map[string]string{"WORD": secret})
		commands := watchCommandFiles(t)
		p := pod("p", idle, runtime, envFromSecret("s"))
		c := &p.Spec.Containers[0]
		c.Lifecycle = &corev1.Lifecycle{PostStart: execHook(`test -n "$WORD"`)}
		c.StartupProbe = everySecond(execProbe(`test -n "$WORD"`))
		c.StartupProbe.TimeoutSeconds = 60
		p = await(t, kube, create(t, kube, ns, p), sandboxStart, "ready", ready)
		if got := shellIn(t, p, `echo $WORD; ls -l /proc/$$/fd | grep memfd; true`); got != secret+"\n" {
			t.Errorf("a command got %q", got)
		}
		own := string(p.UID)
		if p.Spec.RuntimeClassName != nil { // the file then describes the command's stand-in
			own = standin.Command
		}
		if text := commands(); strings.Contains(text, secret) || !strings.Contains(text, own) {
			t.Errorf("containerd's files for commands have the Secret, or nothing about the pod: %.2000s", text)
		}
		// These are the container's bundle, and its state in runc or runsc.
		const search = `find "$1"/ /run/containerd -type f -path "*$2*" \
			-exec grep -l "$3" {} + 2>/dev/null | while read f; do [ $(stat -fc %T $f) = tmpfs ] || echo $f; done`
		run := filepath.Dir(strings.TrimPrefix(cluster.DockerHost(), "unix://"))
		if files := onClientMachine(t, search, run, dockerIDOf(t, p), secret); files != "" {
			t.Errorf("the Secret is in %s", files)
		}
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, sandboxStart)
	})
}

// watchCommandFiles opens the short-lived files in which containerd describes commands. The result returns what they
// had in the end.
func watchCommandFiles(t *testing.T) func() string {
	watcher, err := fsnotify.NewWatcher()
	must(t, err)
	t.Cleanup(func() { watcher.Close() })
	must(t, watcher.Add(cmp.Or(os.Getenv("XDG_RUNTIME_DIR"), os.TempDir())))
	result := make(chan string, 1)
	go func() {
		var files []io.Reader
		for e := range watcher.Events {
			if e.Has(fsnotify.Create) && strings.Contains(e.Name, "/runc-process") {
				if f, err := os.Open(e.Name); err == nil {
					t.Cleanup(func() { f.Close() })
					files = append(files, f)
				}
			}
		}
		text, _ := io.ReadAll(io.MultiReader(files...)) // the caller notices a missing text
		result <- string(text)
	}()
	return func() string { watcher.Close(); return <-result }
}
