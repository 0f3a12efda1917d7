package e2e

import (
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/moby/moby/client"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// waitingVMClass is like nomad-vm, but adds no toleration.
const waitingVMClass = "waiting-vm"

// waitingForBurst lets pods without a toleration wait for an hour.
func waitingForBurst(c *config.Config) {
	vn := &c.VirtualNodes[0]
	vn.PrePull, vn.Limits = true, config.Limits{"cpu": 64, "memory": "256Gi", "pods": 200}
	vn.HostAccess.ImageHosts = []string{"127.0.0.1"}
	vn.Runtimes[waitingVMClass] = vn.Runtimes["nomad-vm"]
	vn.Burst = &config.Burst{NamespaceSelector: &metav1.LabelSelector{}, After: &metav1.Duration{Duration: time.Hour}}
}

func withoutToleration(p *corev1.Pod) { p.Spec.Tolerations = nil }

// serveImages gives all clients the image "app:1" and the file /disk. Other requests are refused, and go to denied.
func (f clientNodes) serveImages(t *testing.T, denied func(*http.Request)) (host string) {
	store := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	var pids []int
	for _, m := range f.Machines() {
		pids = append(pids, f.PID(m.Name))
	}
	host = testbed.ServeOnLoopback(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case path == "/disk":
			_, _ = w.Write(slices.Concat(make([]byte, 510), []byte{0x55, 0xaa}, make([]byte, 1<<20))) // the agent reports it
		case path == "/v2/" || strings.HasPrefix(path, "/v2/app/"):
			store.ServeHTTP(w, r)
		default:
			denied(r)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}), pids...)
	path, err := devcluster.StaticBusybox()
	must(t, err)
	program, err := os.ReadFile(path)
	must(t, err)
	push(t, store, "app", map[string][]byte{"bin/sh": program, "host": []byte(host)})
	return host
}

func imageNamed(name string) option { return func(p *corev1.Pod) { p.Spec.Containers[0].Image = name } }

// awaitImage waits until exactly n clients have an image, and returns them by name.
func (f clientNodes) awaitImage(t *testing.T, image string, n int) (with map[string]*imagepull.Puller) {
	t.Helper()
	all := map[string]*imagepull.Puller{}
	for _, m := range f.Machines() {
		docker, err := client.New(client.WithHost(m.DockerHost()))
		must(t, err)
		t.Cleanup(func() { docker.Close() })
		all[m.Name] = &imagepull.Puller{Docker: docker}
	}
	eventually(t, time.Minute, fmt.Sprintf("%d clients have %s", n, image), func() error {
		with = maps.Clone(all)
		maps.DeleteFunc(with, func(_ string, p *imagepull.Puller) bool {
			id, err := p.Local(t.Context(), image)
			must(t, err)
			return id == ""
		})
		if len(with) != n {
			return fmt.Errorf("got %v", slices.Collect(maps.Keys(with)))
		}
		return nil
	})
	return with
}

// testPrePullInPool needs the Node of the pool.
func (f clientNodes) testPrePullInPool(t *testing.T, ns string) {
	f.kubectl(t, "apply", "-f", "../../deploy/kubernetes/burst/burst.yaml")
	f.restartWith(t, func(c *config.Config) {
		waitingForBurst(c)
		c.VirtualNodes[0].NodePerClient, c.VirtualNodes[0].ClientMeta = false, nil
	})
	host := f.serveImages(t, func(r *http.Request) { t.Errorf("a client has asked for %s", r.URL) })
	app := host + "/app:1"
	create(t, f.kube, ns, pod("excluded", "", withoutToleration, imageNamed(host+"/excluded:1"), func(p *corev1.Pod) {
		p.Labels = map[string]string{"nomad-kubelet.io/burst": "never"}
	}))
	create(t, f.kube, ns, pod("never", "", withoutToleration, imageNamed(host+"/never:1"), func(p *corev1.Pod) {
		p.Spec.Containers[0].ImagePullPolicy = corev1.PullNever
	}))
	testbed.MustKubectl(t, f.Cluster,
		"apiVersion: node.k8s.io/v1\nkind: RuntimeClass\nhandler: vm\nmetadata: {name: "+waitingVMClass+"}", "create", "-f", "-")
	vm := create(t, f.kube, ns, vmPod("vm", withoutToleration, fromDisk("http://"+host+"/disk"), func(p *corev1.Pod) {
		p.Spec.RuntimeClassName = new(waitingVMClass)
	}))
	awaitEvent(t, f.kube, vm, "BurstPrePull")
	f.deploy(t, ns, "two", 2, withoutToleration, imageNamed(app))
	with := f.awaitImage(t, app, 2)
	awaitEvent(t, f.kube, &f.pods(t, ns, "two")[0], "BurstPrePull")
	testbed.Await(t, time.Minute, "a client has the VM's image", func() bool {
		return slices.ContainsFunc(f.Machines(), func(m *devcluster.Machine) bool {
			files, _ := os.ReadDir(filepath.Join(m.DataDir(), "nomad-kubelet-images", "images")) // the wait reports it
			return len(files) == 1
		})
	})
	f.kubectl(t, "-n", ns, "delete", "deployment/two", "pod/vm", "runtimeclass/"+waitingVMClass)

	// The third client has the fewest pods.
	for name := range with {
		f.run(t, ns, pod(name, "", mock, onClient(name)))
	}
	p := f.run(t, ns, pod("placed", obedient, imageNamed(app)))
	if with[clientOf(p)] == nil {
		t.Fatalf("the pod is on %s, which lacked the image", clientOf(p))
	}
	awaitEventWith(t, f.kube, p, "Pulled", "already present")
}

// testPrePullOnNodes needs the Nodes of the clients, and the role for bursting.
func (f clientNodes) testPrePullOnNodes(t *testing.T, ns string) {
	f.restartWith(t, waitingForBurst)
	asked := make(chan struct{}, 100)
	node, host := f.nodes(t, 3)["client-3"], f.serveImages(t, func(*http.Request) { asked <- struct{}{} })
	app := host + "/app:1"
	// The first image is private, and its Secret does not exist.
	p := create(t, f.kube, ns, pod("p", "", withoutToleration, onNode(node), imageNamed(app), func(p *corev1.Pod) {
		p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "missing"}}
		p.Spec.InitContainers = []corev1.Container{{Name: "init", Image: host + "/private:1"}}
	}))
	f.awaitNode(t, node.Name, "reports the image", func(n *corev1.Node) bool {
		return slices.ContainsFunc(n.Status.Images, func(i corev1.ContainerImage) bool {
			return slices.Contains(i.Names, app) && i.SizeBytes > 1<<19
		})
	})
	if remove(t, f.kube, p, nil); len(asked) == 0 {
		t.Error("the client has not tried the private image")
	}

	// This is the agent's step after ten minutes. It spares a preloaded image.
	docker := f.awaitImage(t, app, 1)["client-3"]
	must(t, docker.RemoveName(t.Context(), imageapi.KeyOf(app)))
	must(t, docker.RemoveName(t.Context(), imageapi.KeyOf(image)))
	f.awaitImage(t, app, 0)
	f.awaitImage(t, image, 3)
}
