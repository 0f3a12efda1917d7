package burst

import (
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// These tests install each platform from its own manifests on the real node. Only the images are built here. They run
// with make test-platforms.

// moduleDir returns the source directory of a module that tools/TOOL/go.mod requires.
func (s *scene) moduleDir(tool, module string) string {
	out, err := exec.Command("go", "-C", root+"/tools/"+tool, "list", "-m", "-f={{.Dir}}", module).Output()
	s.must(err)
	return strings.TrimSpace(string(out))
}

// localImage replaces an image in manifests by a new one with a program from bin/.
func (s *scene) localImage(manifests, pattern, program, entrypoint string) string {
	image := "dev.local/" + program + ":1"
	s.loadImage(image, entrypoint, map[string]string{entrypoint: filepath.Join(binDir, program)})
	return regexp.MustCompile(pattern).ReplaceAllString(manifests, image)
}

// install applies the manifests of a platform until the end of the test. Then it fills the real node.
func (s *scene) install(namespace, manifests string) {
	manifests = strings.ReplaceAll(manifests, "imagePullPolicy: Always", "imagePullPolicy: IfNotPresent")
	s.Cleanup(func() {
		if s.Failed() {
			out, _ := kubectl("", "-n", namespace, "logs", "-l=pod-template-hash", "--prefix", "--tail=5")
			s.Log(out, s.kubectl("get", "pods", "-A", "-o=wide"))
		}
		_, err := kubectl(manifests, "delete", "--ignore-not-found", "--wait=false", "-f-")
		s.must(err)
		s.kubectl("-n", namespace, "delete", "pods", "--all", "--now")
	})
	s.applyWithRetries(manifests, "--server-side", "--force-conflicts", "-f-")
	s.kubectl("-n", namespace, "wait", "deployments", "--all", "--for=condition=Available", "--timeout=3m")
	free := 2000
	list, _ := podCache.Pods(namespace).List(labels.Everything())
	for _, p := range list {
		free -= int(p.Spec.Containers[0].Resources.Requests.Cpu().MilliValue())
	}
	s.fill("filler", free)
}

// applyWithRetries runs kubectl apply until new CRDs and webhooks are ready.
func (s *scene) applyWithRetries(stdin string, args ...string) {
	var err error
	within(s.timeout, func() bool { _, err = kubectl(stdin, append([]string{"apply"}, args...)...); return err == nil })
	s.must(err)
}

// example applies an example until the end of the test.
func (s *scene) example(name string) {
	s.applyWithRetries("", "-n", s.ns, "-f", root+"/examples/"+name)
	s.Cleanup(func() { s.kubectl("delete", "--timeout=2m", "-f", root+"/examples/"+name) })
}

// loadRedis creates the Redis image of the example from Debian's programs.
func (s *scene) loadRedis() {
	tools := []devcluster.Prerequisite{devcluster.Program("redis-cli", "redis-tools")}
	s.must(devcluster.Require(s.Context(), tools, true, io.Discard))
	const server, cli = "/usr/bin/redis-check-rdb", "/usr/bin/redis-cli" // the name selects the mode of the server
	libraries, err := exec.Command("ldd", server, cli).Output()
	s.must(err)
	files := map[string]string{"/usr/bin/redis-server": server}
	for _, path := range regexp.MustCompile(`/[^\s:]+`).FindAllString(string(libraries), -1) {
		files[path] = path
	}
	s.loadImage("redis:7.0", "/usr/bin/redis-server", files)
}

// KEDA scales workers from zero by the length of a queue, and back. They run on Nomad.
//
//test:lane test-platforms
func TestPlatformKEDA(t *testing.T) {
	s := newScene(t)
	s.timeout = 4 * time.Minute
	manifests := s.kubectl("kustomize", s.moduleDir("keda", "github.com/kedacore/keda/v2")+"/config/default")
	manifests = s.localImage(manifests, `\S+/keda:\S+`, "keda/operator", "/keda")
	manifests = s.localImage(manifests, `\S+/keda-metrics-apiserver:\S+`, "keda/adapter", "/keda-adapter")
	manifests = s.localImage(manifests, `\S+/keda-admission-webhooks:\S+`, "keda/webhooks", "/keda-admission-webhooks")
	s.loadRedis()
	s.install("keda", manifests)
	queue := &scene{TB: t, ns: "queue", timeout: s.timeout}
	queue.example("burst-keda")
	s.must(testbed.RunPage(t.Context(), cluster, "examples/burst-keda/README.md"))
	queue.awaitReady("worker", 0, 3)
	queue.await("no worker is left", func() bool { return len(queue.pods("worker")) == 0 })
	if left := queue.kubectl("exec", "deployment/redis", "--", "redis-cli", "llen", "tasks"); left != "0\n" {
		t.Errorf("%s tasks are left", left)
	}
}

// A request scales a Knative Service from zero, and a pod on Nomad answers. The test takes the place of the ingress.
//
//test:lane test-platforms
func TestPlatformKnative(t *testing.T) {
	const system = "knative-serving"
	s := newScene(t)
	s.timeout = 4 * time.Minute
	manifests := ""
	for _, pattern := range []string{
		"serving/config/core/100-*", "networking/config/*", "caching/config/*", "serving/config/core/200-*",
		"serving/config/core/*/*",
	} {
		module, path, _ := strings.Cut(pattern, "/")
		files, _ := filepath.Glob(filepath.Join(s.moduleDir("knative", "knative.dev/"+module), path+".yaml"))
		for _, file := range files {
			data, err := os.ReadFile(file)
			s.must(err)
			manifests += "\n---\n" + string(data)
		}
	}
	for _, name := range []string{"controller", "autoscaler", "activator", "webhook", "queue"} {
		manifests = s.localImage(manifests, "ko://knative.dev/serving/cmd/"+name, "knative/"+name, "/ko-app/"+name)
	}
	s.install(system, manifests)
	s.kubectl("-n", system, "patch", "configmap/config-deployment", // there is no registry to ask
		`-p={"data": {"registries-skipping-tag-resolving": "`+name.DefaultRegistry+`"}}`)
	s.example("burst-knative")
	s.kubectl("wait", "--for=create", "kingress/hello", "--timeout=3m")
	const balancer = `{"ingress": [{"domainInternal": "activator-service.knative-serving.svc.cluster.local"}]}`
	s.kubectl("patch", "kingress/hello", "--subresource=status", "--type=merge", `-p={"status": {"observedGeneration": 1,
		"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
		"publicLoadBalancer": `+balancer+`, "privateLoadBalancer": `+balancer+`}}`)
	s.kubectl("wait", "--for=condition=Ready", "ksvc/hello")
	s.await("the Service has scaled to zero", func() bool { return s.ready("", virtual) == 0 })

	activator := s.kubectl("-n", system, "get", "pods", "-l=app=activator", "-o=jsonpath={.items[0].status.podIP}")
	start := time.Now()
	answer, err := get("http://"+activator+":8012", "hello-00001."+s.ns+".svc.cluster.local", time.Minute)
	s.must(err)
	if pod, err := podCache.Pods(s.ns).Get(strings.TrimSpace(answer)); err != nil || pod.Spec.NodeName != virtual {
		t.Errorf("got the answer %q, want the name of a pod on Nomad", answer)
	}
	t.Logf("the first answer took %s, with after: %s", seconds(time.Since(start)), after)
}

// Kueue admits one Job to each side, and keeps the third until there is quota.
//
//test:lane test-platforms
func TestPlatformKueue(t *testing.T) {
	s := newScene(t)
	manifests := s.kubectl("kustomize", s.moduleDir("kueue", "sigs.k8s.io/kueue")+"/config/default")
	s.install("kueue-system", s.localImage(manifests, `\S+/kueue:\S+`, "kueue/kueue", "/manager"))
	s.free("filler")
	batch := &scene{TB: t, ns: "batch", timeout: s.timeout}
	batch.example("burst-kueue/quota.yaml")
	s.must(testbed.RunPage(t.Context(), cluster, "examples/burst-kueue/README.md"))
	batch.awaitReady("", 1, 1)
	if n := len(batch.pods("")); n != 2 {
		t.Errorf("got %d pods, want 2", n)
	}
	batch.kubectl("wait", "jobs", "--all", "--for=condition=Complete", "--timeout=2m")
}
