//test:lane test-docker
package e2e

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/client"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/imagepull"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// currentDocker returns the major version of Docker that make test-docker provides.
func currentDocker(t *testing.T) string {
	version := os.Getenv("E2E_DOCKER")
	need.That(t, version != "", "E2E_DOCKER, as in make test-docker")
	return version
}

// make test-docker proves nothing if the cluster has found another engine.
//
//test:lane test-docker
func TestEngineIsCurrent(t *testing.T) {
	major := currentDocker(t)
	got := onClientMachine(t, `docker version -f '{{range .Server.Components}}{{.Name}}={{.Version}} {{end}}' | sed s/=v/=/g
		echo files=$(ulimit -Sn); docker info -f '{{.DriverStatus}}'`)
	t.Log(got)
	for _, want := range []string{"Engine=" + major + ".", "containerd=2.", "files=1024 ", "io.containerd.snapshotter"} {
		if !strings.Contains(got, want) {
			t.Errorf("the engine lacks %q: delete bin/docker-29 and .dev/docker-29-cache", want)
		}
	}
}

// The machine's containerd would share its images with all Docker engines.
func TestEngineHasOwnContainerd(t *testing.T) {
	t.Parallel()
	p := await(t, kube, create(t, kube, namespace(t, kube), pod("p", idle)), time.Minute, "ready", ready)
	onClientMachine(t, `ctr --address "$1" --namespace moby containers info "$2"`,
		cluster.DockerContainerdSocket(), dockerIDOf(t, p))
}

//test:lane test-docker
func TestOpenFiles(t *testing.T) {
	currentDocker(t)
	var host unix.Rlimit
	must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &host))
	want := fmt.Sprintln(min(host.Max, 1<<20))
	withEachRuntime(t, func(t *testing.T, ns string, runtime option) {
		p := await(t, kube, create(t, kube, ns, pod("p", "ulimit -Sn >/limit; "+idle, runtime)), sandboxStart, "ready", ready)
		if got := shellIn(t, p, "until [ -s /limit ]; do sleep 1; done; cat /limit; ulimit -Sn"); got != want+want {
			t.Errorf("the container and a command have the limits %q, want %s", got, want)
		}
	})
}

func TestImageIDNamesRepository(t *testing.T) {
	t.Parallel()
	ns, r := namespace(t, kube), newTestRegistry(t)
	putLogin(t, ns, "login", r.host, "right")
	// The second name of the registry sorts after the first, and after the aliases.
	other := strings.Replace(r.host, "127.0.0.1", "localhost", 1)
	putLogin(t, ns, "other", other, "right")
	r.push(t, "names", "one")
	t.Cleanup(func() { _ = cluster.RemoveImage(context.Background(), other+"/names:1") }) // fails without a pull
	for i, host := range []string{r.host, other} {
		p := create(t, kube, ns, fromImage(fmt.Sprint("p", i), host+"/names:1", "login", "other"))
		if got := status(wantVersion(t, p, "one"), "c").ImageID; !strings.HasPrefix(got, host+"/names@sha256:") {
			t.Errorf("got the image ID %q, want one of %s", got, host)
		}
	}
}

// containerd's data is on a file system of its own, which has nothing of Docker or Nomad.
//
//test:lane test-docker
func TestContainerdStore(t *testing.T) {
	currentDocker(t)
	t.Parallel()
	var root string
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker, o.CacheDir = false, filepath.Join(o.Dir, "cache")
		root = devcluster.DockerContainerdRoot(o.CacheDir)
		must(t, cmp.Or(os.MkdirAll(root, 0o711), unix.Mount("tmpfs", root, "tmpfs", 0, "size=300m"))) // Down unmounts it
		o.Configure = func(c *config.Config) {
			c.DiskPressure = config.DiskPressure{MinFree: 200 << 20, TransitionPeriod: metav1.Duration{Duration: time.Second}}
		}
	})
	unused := h.testStalledPull(t)
	ns := namespace(t, h.kube)
	small := await(t, h.kube, create(t, h.kube, ns, pod("small", idle)), time.Minute, "ready", ready)
	hog := create(t, h.kube, ns, pod("hog", "dd if=/dev/zero of=/f bs=1M count=150; "+idle))
	if hog = await(t, h.kube, hog, 2*time.Minute, "failed", phase(corev1.PodFailed)); hog.Status.Reason != "Evicted" {
		t.Errorf("want an eviction: %s", describe(hog))
	}
	if hasImage(t, h.Cluster, unused) {
		t.Errorf("Docker still has the unused image %s", unused)
	}
	node := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: devcluster.VirtualNode, UID: devcluster.VirtualNode}}
	awaitEventWith(t, h.kube, node, "ClientHasDiskPressure", root)
	awaitEvent(t, h.kube, node, "ClientHasNoDiskPressure")
	await(t, h.kube, small, time.Minute, "ready", ready)
}

// testStalledPull pulls from a registry that stops in the middle of a layer, and then recovers. It returns the image.
// It has its own puller, because the agent's waits for five minutes.
func (h *testCluster) testStalledPull(t *testing.T) string {
	r := newTestRegistry(t)
	noise := make([]byte, 6<<20)
	rand.Read(noise)
	push(t, r.store, "stalls", map[string][]byte{"noise": noise})
	var stalled, recovered atomic.Bool
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		q.Header.Del("Range") // the store rejects a range without an end
		answer := httptest.NewRecorder()
		if r.store.ServeHTTP(answer, q); answer.Body.Len() < 5<<20 || recovered.Load() {
			r.store.ServeHTTP(w, q)
			return
		}
		_, _ = w.Write(answer.Body.Next(3 << 20))
		stalled.Store(true)
		<-q.Context().Done()
	}))
	defer web.Close()
	defer web.CloseClientConnections()
	docker, err := client.New(client.WithHost(h.DockerHost()))
	must(t, err)
	defer docker.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	puller := imagepull.Puller{Docker: docker, Patience: 8 * time.Second}
	image, ignore := inputs.Image{Name: web.Listener.Addr().String() + "/stalls:1"}, func(string, string) {}
	if _, err := puller.Get(ctx, image, ignore); !stalled.Load() || !strings.Contains(fmt.Sprint(err), "no progress") {
		t.Errorf("got the error %v, want no progress in a layer", err)
	}
	recovered.Store(true)
	_, err = puller.Get(t.Context(), image, ignore)
	must(t, err)
	return image.Name
}
