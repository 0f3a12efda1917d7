package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
)

// dockerImages makes the example's two images from the programs of this machine.
const dockerImages = `cd "$1"; mkdir -p bin lib tmp etc run; chmod 1777 tmp; cp "$2" bin/busybox
	for name in $(bin/busybox --list | grep -vx 'busybox\|modprobe'); do ln -s busybox bin/$name; done
	add() {
		mkdir -p usr/bin; for name; do cp -L $(which $name) usr/bin; done
		for file in $(ldd usr/bin/* $extensions 2>/dev/null | grep -o '[[:space:]]/[^ ]*' | sort -u) $extensions; do
			cp -L --parents $file .
		done
	}
	add docker
	path='ENV PATH=/usr/bin:/bin'
	tar -c . | docker import -c "$path" - docker:28-cli
	extensions=$(ls /usr/lib/*/xtables/*)
	add dockerd containerd containerd-shim-runc-v2 runc iptables docker-init docker-proxy
	tar -c . | docker import -c "$path" - docker:28-dind`

//test:lane test-vm-pods
func TestExampleVMPodDocker(t *testing.T) {
	ns := namespace(t, kube)
	busybox, err := devcluster.StaticBusybox()
	must(t, err)
	for _, name := range []string{"docker:28-cli", "docker:28-dind"} {
		t.Cleanup(func() { _ = cluster.RemoveImage(context.Background(), name) }) // fails if the test has not made it
	}
	onClientMachine(t, dockerImages, t.TempDir(), busybox)
	kubectl(t, "-n", ns, "apply", "-f", "../../examples/vm-pod-docker")
	kubectl(t, "-n", ns, "wait", "job/build", "--for=jsonpath={.status.conditions[0].status}=True", "--timeout=20m")
	if got := kubectl(t, "-n", ns, "logs", "job/build", "-c", "build"); !strings.HasSuffix(got, "\nbuilt and run in a VM pod\n") {
		t.Errorf("got the log %q, and from Docker:\n%s", got, kubectl(t, "-n", ns, "logs", "job/build", "-c", "docker"))
	}
	kubectl(t, "-n", ns, "delete", "-f", "../../examples/vm-pod-docker")
}

// A guest that reads many files, and fills its memory with their contents, stays within the limits on the client.
//
//test:lane test-vm-pods
func TestVMPodWithManyFiles(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Gi"))
	p := pod("p", idle, ownKernel, mountClaim("data"))
	p.Spec.Containers[0].Resources = memoryLimit("256Mi")
	p = await(t, kube, create(t, kube, ns, p), kernelStart, "ready", ready)
	_, dir := volumeOf(t, ns, "data")
	onClientMachine(t, `cd $1; mkdir many; cd many; seq 40000 | split -l 1 -a 4`, dir)
	const script = `find /data/many -type f -size +0 | wc -l; head -c 200m /dev/zero >/data/large; cat /data/large | wc -c`
	if out, err := tryKubectl(t, "", "-n", ns, "exec", "p", "--", "sh", "-c", script); out != "40000\n209715200\n" {
		t.Errorf("got %.300q and error %v", out, err)
	}
	const most = `for pid in $(pgrep -P $(pgrep -P $1 virtiofsd)); do [ $(ls /proc/$pid/fd | wc -l) -lt 20000 ] && echo few; done`
	if got := onClientMachine(t, most, fmt.Sprint(keeperOf(t, p).PID())); got != "few" {
		t.Errorf("virtiofsd has many descriptors: %q", got)
	}
}

// An operator can make VM pods the sandboxes of a namespace. doctor and test know them.
//
//test:lane test-vm-pods
func TestVMPodsAsSandboxes(t *testing.T) {
	storage{fleet{newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker, o.VMPods = false, true
		o.Configure = func(c *config.Config) { c.VirtualNodes[0].SandboxClass = vmpod.Class }
	})}}.replaceShared(t)
	ns, p := namespace(t, kube), pod("p", inOwnKernel())
	labelNamespace(t, ns, "sandbox", p)
	await(t, kube, create(t, kube, ns, p), kernelStart, "succeeded", phase(corev1.PodSucceeded))
	p.Name, p.Spec.Containers[0].SecurityContext = "privileged", &corev1.SecurityContext{Privileged: new(true)}
	_, err := kube.CoreV1().Pods(ns).Create(t.Context(), p, metav1.CreateOptions{})
	if err == nil || !strings.Contains(err.Error(), "kernelRights") {
		t.Errorf("got the error %v for rights that the class does not allow", err)
	}
	for want, args := range map[string][]string{
		`ok +VM pods +installed`: {"doctor", "--config", cluster.ConfigFile()},
		`ok +exec in the VM pod`: {"test", "--image=" + image, "--kubeconfig=" + cluster.KubeconfigFile()},
	} {
		cmd := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad-kubelet"), args...)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME")}
		if out, err := cmd.CombinedOutput(); err != nil || !regexp.MustCompile(want).Match(out) {
			t.Errorf("got the error %v, want %s in\n%s", err, want, out)
		}
	}
}
