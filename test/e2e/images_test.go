//test:lane test-docker
package e2e

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// wrongLogin is in Docker's error for a wrong password. The case of the first letter depends on the image store.
const wrongLogin = "nauthorized"

// testRegistry is a registry that accepts the password "right".
type testRegistry struct {
	host  string
	store http.Handler

	mu sync.Mutex
	// misses has the times of the requests for the tag "none".
	misses []time.Time
	// paused delays all answers while it is locked.
	paused sync.RWMutex
}

func newTestRegistry(t *testing.T) *testRegistry {
	r := &testRegistry{store: registry.New(registry.Logger(log.New(io.Discard, "", 0)))}
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if _, password, _ := q.BasicAuth(); password != "right" {
			w.Header().Set("WWW-Authenticate", `Basic realm="images"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		if q.Method == http.MethodHead && strings.HasSuffix(q.URL.Path, "/manifests/none") {
			r.mu.Lock()
			r.misses = append(r.misses, time.Now())
			r.mu.Unlock()
		}
		if strings.HasSuffix(q.URL.Path, "/manifests/none") {
			// The store omits the type of its errors. Without it, the Docker of Debian 13 does not parse them.
			w.Header().Set("Content-Type", "application/json")
		}
		r.paused.RLock()
		defer r.paused.RUnlock()
		r.store.ServeHTTP(w, q)
	}))
	t.Cleanup(web.Close)
	r.host = strings.TrimPrefix(web.URL, "http://")
	return r
}

// push adds an image with /sh and /version, and returns its name.
func (r *testRegistry) push(t *testing.T, repository, version string) string {
	// The host makes the image differ from those of other tests.
	return r.pushFiles(t, repository, map[string][]byte{"version": []byte(version + "\n" + r.host)})
}

// pushFiles adds an image with /sh and other files, and returns its name.
func (r *testRegistry) pushFiles(t *testing.T, repository string, files map[string][]byte) string {
	path, err := devcluster.StaticBusybox()
	must(t, err)
	program, err := os.ReadFile(path)
	must(t, err)
	files["sh"] = program
	push(t, r.store, repository, files)
	name := r.host + "/" + repository + ":1"
	t.Cleanup(func() { _ = cluster.RemoveImage(context.Background(), name) }) // fails if no pod has pulled it
	return name
}

func dockerConfig(host, password string) string {
	return fmt.Sprintf(`{"auths": {%q: {"username": "u", "password": %q}}}`, host, password)
}

func putLogin(t *testing.T, ns, name, host, password string) {
	putSecret(t, ns, name, corev1.SecretTypeDockerConfigJson,
		map[string]string{corev1.DockerConfigJsonKey: dockerConfig(host, password)})
}

// fromImage returns a pod that prints the version of an image of a [testRegistry], and ends.
func fromImage(name, image string, secrets ...string) *corev1.Pod {
	p := pod(name, "")
	p.Spec.Containers[0].Image, p.Spec.Containers[0].Command = image, []string{"/sh", "-c", "read v </version; echo $v"}
	for _, s := range secrets {
		p.Spec.ImagePullSecrets = append(p.Spec.ImagePullSecrets, corev1.LocalObjectReference{Name: s})
	}
	return p
}

func wantVersion(t *testing.T, p *corev1.Pod, version string) *corev1.Pod {
	t.Helper()
	p = await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded))
	if got := logs(t, kube, p, &corev1.PodLogOptions{}); got != version+"\n" || status(p, "c").RestartCount != 0 {
		t.Errorf("got %q, want version %s: %s", got, version, describe(p))
	}
	return p
}

func hasImage(t *testing.T, c *devcluster.Cluster, name string) bool {
	return exec.CommandContext(t.Context(), "docker", "-H", c.DockerHost(), "image", "inspect", name).Run() == nil
}

func runDocker(t *testing.T, c *devcluster.Cluster, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "docker", append([]string{"-H", c.DockerHost()}, args...)...).Output()
	if err != nil {
		t.Fatalf("docker %s: %v", args, err)
	}
	return strings.TrimSpace(string(out))
}

func neverPull(p *corev1.Pod) *corev1.Pod {
	p.Spec.Containers[0].ImagePullPolicy = corev1.PullNever
	return p
}

// A pod without the login gets a private image of the client by none of its names.
func TestPrivateImageStaysPrivate(t *testing.T) {
	t.Parallel()
	ns, r := namespace(t, kube), newTestRegistry(t)
	image := r.push(t, "private", "one")
	putLogin(t, ns, "right", r.host, "right")
	putLogin(t, ns, "wrong", r.host, "wrong")
	host := create(t, kube, ns, pod("host", "sleep 600"))
	owner := wantVersion(t, create(t, kube, ns, fromImage("owner", image, "wrong", "right")), "one")
	id := runDocker(t, cluster, "image", "inspect", "-f", "{{.Id}}", image)
	runDocker(t, cluster, "tag", image, ns+":renamed")
	start := func(p *corev1.Pod) *corev1.Pod { return create(t, kube, ns, p) }
	const noLogin, never = "no basic auth credentials", "policy of Never"
	refused := map[*corev1.Pod]string{
		start(fromImage("name", image)):                                                                       noLogin,
		start(fromImage("digest", status(owner, "c").ImageID)):                                                noLogin,
		start(fromImage("elsewhere", strings.Replace(status(owner, "c").ImageID, "/private@", "/other@", 1))): noLogin,
		start(fromImage("wrong", image, "wrong")):                                                             wrongLogin,
		start(neverPull(fromImage("never", image))):                                                           never,
		start(neverPull(fromImage("id", id))):                                                                 never,
		start(neverPull(fromImage("renamed", ns+":renamed"))):                                                 never,
		start(vmPod("vm", fromDisk(image), cpu("100m"))):                                                      noLogin,
	}
	await(t, kube, host, time.Minute, "ready", ready)
	kubectl(t, "-n", ns, "debug", "host", "--profile=baseline", "--image", image, "-c", "d", "--", "/sh")
	for p, want := range refused {
		remove(t, kube, await(t, kube, p, time.Minute, "refused", waits("Pull", want)), nil)
	}
	await(t, kube, host, time.Minute, "without its debug container", func(p *corev1.Pod) bool {
		w := ephemeralState(p, "d").Waiting
		return w != nil && strings.Contains(w.Message, noLogin)
	})
	wantVersion(t, start(neverPull(fromImage("again", image, "right"))), "one")
}

// testCrashDuringPull kills the agent after Docker has stored a private image, and before the agent has recorded that.
// The image stays private until the client shares its images.
func (h *testCluster) testCrashDuringPull(t *testing.T, ns string) {
	r := newTestRegistry(t)
	image := r.push(t, "crash", "one")
	_, err := h.kube.CoreV1().Secrets(ns).Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "login"}, Type: corev1.SecretTypeDockerConfigJson,
		StringData: map[string]string{corev1.DockerConfigJsonKey: dockerConfig(r.host, "right")},
	}, metav1.CreateOptions{})
	must(t, err)
	dir := filepath.Join(runDocker(t, h.Cluster, "info", "-f", "{{.DockerRootDir}}"), "nomad-kubelet-pulls")
	recorded := func(text string) bool {
		data, err := os.ReadFile(filepath.Join(dir, "images.json"))
		must(t, err)
		return strings.Contains(string(data), text)
	}
	until := func(what string, done func() bool) {
		eventually(t, time.Minute, what, func() error {
			if !done() {
				return os.ErrNotExist
			}
			return nil
		})
	}
	r.paused.Lock()
	resume := sync.OnceFunc(r.paused.Unlock)
	defer resume()
	owner := fromImage("owner", image, "login")
	owner.Spec.Containers[0].Command = []string{"/sh", "-c", "sleep 600"}
	owner = create(t, h.kube, ns, owner)
	until("the pull has begun", func() bool { return recorded(r.host) })
	lock, err := filelock.Exclusive(t.Context(), filepath.Join(dir, "lock"))
	must(t, err)
	defer lock.Close()
	resume()
	until("Docker has the image", func() bool { return hasImage(t, h.Cluster, image) })
	must(t, h.KillAgent())
	refused := func(name string) *corev1.Pod {
		p := create(t, h.kube, ns, neverPull(fromImage(name, image)))
		return await(t, h.kube, p, time.Minute, "refused", waits("ErrImageNeverPull", ""))
	}
	refused("early")
	must(t, lock.Close())
	await(t, h.kube, owner, time.Minute, "ready", ready)
	late := refused("late")
	if recorded("right") {
		t.Error("the record has the password")
	}

	must(t, os.WriteFile(filepath.Join(h.NomadConfigDir(devcluster.Nomad), "share.hcl"),
		[]byte(`client { meta { nomad_kubelet_share_images = "true" } }`), 0o644))
	// A pod fails if Nomad is killed while it sets up the pod's network.
	until("the sleeper runs", func() bool {
		a, err := h.allocation(late)
		return err == nil && a.ClientStatus == "running"
	})
	h.kill(t, devcluster.Nomad)
	h.start(t, devcluster.Nomad)
	must(t, h.KillAgent())
	await(t, h.kube, late, 2*time.Minute, "succeeded", phase(corev1.PodSucceeded))
}

// Each try uses the current image and all current pull secrets, also after an init container. The job stays.
func TestImageRepairs(t *testing.T) {
	t.Parallel()
	ns, r := namespace(t, kube), newTestRegistry(t)
	image := r.push(t, "repairs", "one")
	putLogin(t, ns, "expired", r.host, "old")
	p := fromImage("repairs", r.host+"/repairs:none", "expired", "late")
	p.Spec.InitContainers = []corev1.Container{container("first", "true")}
	p = await(t, kube, create(t, kube, ns, p), time.Minute, "refused", waits("ImagePull", wrongLogin))
	allocation := p.Annotations[translate.AnnotationAllocation]

	putLogin(t, ns, "late", strings.Replace(r.host, "127.0.0.1", "127.*.0.1", 1), "right")
	await(t, kube, p, time.Minute, "missing the tag", waits("ImagePullBackOff", "not found"))
	eventually(t, time.Minute, "the next try has come", func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if len(r.misses) < 2 {
			return fmt.Errorf("%d tries", len(r.misses))
		}
		if pause := r.misses[1].Sub(r.misses[0]); pause < 20*time.Second {
			t.Errorf("the pause after the second failure was %s, want at least 20 s", pause)
		}
		return nil
	})

	kubectl(t, "-n", ns, "set", "image", "pod/repairs", "c="+image)
	p = wantVersion(t, p, "one")
	awaitEventWith(t, kube, p, "Pulling", image)
	awaitEventWith(t, kube, p, "Pulled", "Successfully pulled image \""+image)
	awaitEventWith(t, kube, p, "Failed", "Failed to pull image")
	for reason, text := range map[string]string{"ImageNotUpdated": "", "BackOff": image} {
		if message, err := findEvent(t, kube, p, reason, text); err == nil {
			t.Errorf("got the event %q", message)
		}
	}
	if s := status(p, "c"); s.Image != image || !strings.HasPrefix(s.ImageID, r.host+"/repairs@sha256:") ||
		translate.ContainerAlloc(s.ContainerID) != allocation || status(p, "first").RestartCount != 0 {
		t.Errorf("want the new image in allocation %s: %s", allocation, toJSON(t, p.Status))
	}
	remove(t, kube, p, nil)
	eventually(t, time.Minute, "the alias is gone", func() error {
		if hasImage(t, cluster, runtimespec.Alias(allocation, "c")) {
			return os.ErrExist
		}
		return nil
	})
}

func TestImagePolicies(t *testing.T) {
	t.Parallel()
	ns, r := namespace(t, kube), newTestRegistry(t)
	putLogin(t, ns, "login", r.host, "right")
	image := r.push(t, "policies", "one")
	withPolicy := func(name string, policy corev1.PullPolicy) *corev1.Pod {
		p := fromImage(name, image, "login")
		p.Spec.Containers[0].ImagePullPolicy = policy
		return p
	}
	never := create(t, kube, ns, withPolicy("never", corev1.PullNever))
	invalid := create(t, kube, ns, fromImage("invalid", "Upper/Case:1"))
	await(t, kube, never, time.Minute, "refused", waits("ErrImageNeverPull", "not present with pull policy of Never"))
	await(t, kube, invalid, time.Minute, "refused", waits("InvalidImageName", "Upper/Case"))

	always := withPolicy("always", corev1.PullAlways)
	always.Spec.RestartPolicy = corev1.RestartPolicyOnFailure
	always.Spec.Containers[0].Command = []string{"/sh", "-c", "read v </version; echo $v; [ $v = two ]"}
	always = await(t, kube, create(t, kube, ns, always), time.Minute, "in a crash loop", waits("CrashLoopBackOff", ""))
	_, digest, _ := strings.Cut(status(always, "c").ImageID, "@")
	wantVersion(t, never, "one")
	cached := wantVersion(t, create(t, kube, ns, withPolicy("cached", corev1.PullIfNotPresent)), "one")
	awaitEventWith(t, kube, cached, "Pulled", "already present on machine")

	// The tag moves. A restart follows it, also if somebody has deleted the alias. A digest does not.
	r.push(t, "policies", "two")
	alias := runtimespec.Alias(always.Annotations[translate.AnnotationAllocation], "c")
	must(t, cluster.RemoveImage(t.Context(), alias))
	await(t, kube, always, 2*time.Minute, "succeeded with the new image", phase(corev1.PodSucceeded))
	pinned := withPolicy("pinned", corev1.PullAlways)
	pinned.Spec.Containers[0].Image += "@" + digest
	wantVersion(t, create(t, kube, ns, pinned), "one")
}

// Docker Hub counts each GET of a manifest. A public image needs only that of its first pull. The test runs alone,
// because an image that appears during another pod's pull with a login costs a second one.
func TestPublicDigestIsFetchedOnce(t *testing.T) {
	ns, r := namespace(t, kube), newTestRegistry(t)
	r.push(t, "public", "one")
	var gets atomic.Int32
	public := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if q.Method == http.MethodGet && strings.Contains(q.URL.Path, "/manifests/") {
			gets.Add(1)
		}
		r.store.ServeHTTP(w, q)
	}))
	defer public.Close()
	head, err := http.Head(public.URL + "/v2/public/manifests/1")
	must(t, err)
	defer head.Body.Close()
	image := public.Listener.Addr().String() + "/public@" + head.Header.Get("Docker-Content-Digest")
	for _, name := range []string{"first", "second"} {
		p := fromImage(name, image)
		p.Spec.Containers[0].ImagePullPolicy = corev1.PullAlways
		if wantVersion(t, create(t, kube, ns, p), "one"); gets.Load() != 1 {
			t.Errorf("got %d GETs of the manifest after the %s pod, want 1", gets.Load(), name)
		}
	}
}

// The agent pulls with the logins of Nomad's docker plugin, and Nomad collects the image afterwards.
//
//test:lane e2e-clusters
func TestImagesOfClient(t *testing.T) {
	t.Parallel()
	r, file := newTestRegistry(t), filepath.Join(t.TempDir(), "docker.json")
	must(t, os.WriteFile(file, []byte(dockerConfig(r.host, "right")), 0o600))
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker = false
		o.ClientHCL = strings.NewReplacer(`"24h"`, `"2s"`,
			"    gc {", fmt.Sprintf("    auth {\n      config = %q\n    }\n    gc {", file)).Replace(deploynomad.Client)
	})
	ns, image := namespace(t, h.kube), r.push(t, "own", "one")
	// This pod keeps Nomad from collecting the image of the sandbox.
	await(t, h.kube, create(t, h.kube, ns, pod("stays", "sleep 600")), time.Minute, "ready", ready)
	p := fromImage("own", image)
	p.Spec.Containers[0].Command = []string{"/sh", "-c", "sleep 600"}
	p = await(t, h.kube, create(t, h.kube, ns, p), time.Minute, "ready", ready)
	if !hasImage(t, h.Cluster, image) {
		t.Fatalf("Docker lacks %s", image)
	}
	remove(t, h.kube, p, nil)
	eventually(t, time.Minute, "Nomad has collected the image", func() error {
		if hasImage(t, h.Cluster, image) {
			return os.ErrExist
		}
		return nil
	})
	t.Run("growth", func(t *testing.T) { h.testGrowth(t, ns) }) // it needs a client of its own, too
	h.testCrashDuringPull(t, ns)
}
