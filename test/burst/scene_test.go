package burst

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// scene is the namespace of one test. Its pods can burst.
type scene struct {
	testing.TB
	ns string
	// timeout limits each wait.
	timeout time.Duration
}

func newScene(t testing.TB) *scene {
	s := &scene{TB: t, timeout: testbed.Patient(2 * time.Minute)}
	ns, err := kube.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		GenerateName: "burst-", Labels: map[string]string{"burst": "enabled"},
	}}, metav1.CreateOptions{})
	s.must(err)
	s.ns = ns.Name
	s.kubectl("wait", "--for=create", "serviceaccount/default")
	t.Cleanup(func() {
		if testbed.KeepEvidence(t); t.Failed() {
			t.Log(s.kubectl("get", "pods", "-A", "-o=wide"), s.kubectl("get", "events"))
		}
		s.kubectl("delete", "namespace", s.ns, "--wait=false")
		s.must(kube.CoreV1().Pods(s.ns).DeleteCollection(context.Background(), metav1.DeleteOptions{}, metav1.ListOptions{}))
		s.await("no pod and no placeholder is left", func() bool { return len(s.pods(""))+len(placeholders()) == 0 })
	})
	return s
}

func (s *scene) must(err error) {
	s.Helper()
	testbed.Must(s, err)
}

func kubectl(stdin string, args ...string) (string, error) {
	out, err := testbed.Kubectl(context.Background(), cluster, stdin, args...)
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, out)
	}
	return out, err
}

func (s *scene) kubectl(args ...string) string {
	s.Helper()
	return testbed.MustKubectl(s, cluster, "", append([]string{"-n", s.ns}, args...)...)
}

// apply applies an object. rest is the YAML of the fields after the metadata.
func (s *scene) apply(apiVersion, kind, name, rest string) {
	s.Helper()
	manifest := fmt.Sprintf("apiVersion: %s\nkind: %s\nmetadata: {name: %s}\n%s", apiVersion, kind, name, rest)
	_, err := kubectl(manifest, "-n", s.ns, "apply", "-f-")
	s.must(err)
}

// within reports whether check becomes true in time. It checks after each change of a pod or an event, and each second.
func within(limit time.Duration, check func() bool) bool {
	for end := time.Now().Add(limit); !check(); {
		if time.Now().After(end) {
			return false
		}
		select {
		case <-changed:
		case <-time.After(time.Second):
		}
	}
	return true
}

func (s *scene) await(what string, check func() bool) {
	s.Helper()
	if !within(s.timeout, check) {
		s.Fatalf("not within %s: %s", s.timeout, what)
	}
}

// pods returns the pods of an app. "" selects all pods of the namespace.
func (s *scene) pods(app string) []*corev1.Pod {
	list, _ := podCache.Pods(s.ns).List(labels.Everything())
	return slices.DeleteFunc(list, func(p *corev1.Pod) bool { return app != "" && p.Labels["app"] != app })
}

func placeholders() []*corev1.Pod {
	list, _ := podCache.Pods("nomad-kubelet-burst").List(labels.Everything())
	return list
}

// awaitPlaceholder waits for exactly one placeholder on a node. "" means that it is pending.
func (s *scene) awaitPlaceholder(node string) {
	s.Helper()
	s.await(fmt.Sprintf("one placeholder is on node %q", node), func() bool {
		list := placeholders()
		return len(list) == 1 && list[0].Spec.NodeName == node
	})
}

// ready returns the number of ready pods of an app on a node.
func (s *scene) ready(app, node string) (n int) {
	for _, p := range s.pods(app) {
		for _, c := range p.Status.Conditions {
			if c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue && p.Spec.NodeName == node &&
				p.DeletionTimestamp == nil {
				n++
			}
		}
	}
	return n
}

// awaitReady waits for exactly these numbers of ready pods.
func (s *scene) awaitReady(app string, atHome, onNomad int) {
	s.Helper()
	s.await(fmt.Sprintf("%s has %d pods at home and %d on Nomad", app, atHome, onNomad), func() bool {
		return s.ready(app, home) == atHome && s.ready(app, virtual) == onNomad
	})
}

// events returns how often the pods with a name prefix got an event that contains a text.
func (s *scene) events(prefix, reason, text string) (n int) {
	list, _ := eventCache.Events(s.ns).List(labels.Everything())
	for _, e := range list {
		if e.Reason == reason && strings.HasPrefix(e.InvolvedObject.Name, prefix) && strings.Contains(e.Message, text) {
			n += max(1, int(e.Count))
		}
	}
	return n
}

func (s *scene) awaitEvent(prefix, reason, text string) {
	s.Helper()
	s.await(fmt.Sprintf("%s has the event %s %q", prefix, reason, text),
		func() bool { return s.events(prefix, reason, text) > 0 })
}

// wantEvictions checks that the number of evictions reaches n, and does not exceed n during another settle time.
func (s *scene) wantEvictions(n int) {
	s.Helper()
	count := func() int { return s.events("", "BroughtHome", "") }
	s.await(fmt.Sprintf("%d evictions", n), func() bool { return count() >= n })
	if within(settle+time.Second, func() bool { return count() > n }) {
		s.Fatalf("got %d evictions, want %d", count(), n)
	}
}

// Changes for [scene.template].
const (
	tolerating = "spec: {tolerations: [{key: nomad-kubelet.io/provider, value: nomad, effect: NoSchedule}]}"
	// webServer is a real server on both sides. It keeps serving until kube-proxy has removed its endpoint.
	webServer = `spec: {runtimeClassName: null, terminationGracePeriodSeconds: 10, containers: [{name: c,
  image: "busybox:1.36", command: [sh, -c, "trap exit TERM; httpd -p 8080 -h /etc; sleep 3600 & wait"],
  readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}, lifecycle: {preStop: {sleep: {seconds: 5}}}}]}`
)

// template returns a pod template as JSON. Nomad only simulates the pod. changes are strategic merge patches in YAML.
func (s *scene) template(app string, milliCPU int, changes ...string) []byte {
	s.Helper()
	base := fmt.Sprintf(`{metadata: {labels: {app: %s}}, spec: {runtimeClassName: nomad-mock,
  terminationGracePeriodSeconds: 1, automountServiceAccountToken: false,
  containers: [{name: c, image: "registry.k8s.io/pause:3.10.1", resources: {requests: {cpu: %dm, memory: 16Mi}}}]}}`,
		app, milliCPU)
	out := []byte("{}")
	for _, change := range append([]string{base}, changes...) {
		patch, err := yaml.YAMLToJSON([]byte(change))
		s.must(err)
		out, err = strategicpatch.StrategicMergePatch(out, patch, corev1.PodTemplateSpec{})
		s.must(err)
	}
	return out
}

// pod creates a pod without a controller.
func (s *scene) pod(app string, milliCPU int, changes ...string) {
	s.Helper()
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: app}}
	s.must(json.Unmarshal(s.template(app, milliCPU, changes...), p))
	_, err := kube.CoreV1().Pods(s.ns).Create(s.Context(), p, metav1.CreateOptions{})
	s.must(err)
}

func (s *scene) workload(kind, app string, replicas, milliCPU int, changes ...string) {
	s.Helper()
	s.apply("apps/v1", kind, app, fmt.Sprintf("spec: {replicas: %d, selector: {matchLabels: {app: %s}}, template: %s}",
		replicas, app, s.template(app, milliCPU, changes...)))
}

func (s *scene) deploy(app string, replicas, milliCPU int, changes ...string) {
	s.Helper()
	s.workload("Deployment", app, replicas, milliCPU, changes...)
}

// fill runs a pod that takes CPU at home.
func (s *scene) fill(name string, milliCPU int) {
	s.Helper()
	s.pod(name, milliCPU, "spec: {nodeSelector: {kubernetes.io/hostname: "+home+"}}")
	s.awaitReady(name, 1, 0)
}

// free deletes a pod of [scene.fill].
func (s *scene) free(name string) {
	s.Helper()
	s.must(kube.CoreV1().Pods(s.ns).Delete(s.Context(), name, metav1.DeleteOptions{}))
	s.await(name+" is deleted", func() bool { return len(s.pods(name)) == 0 })
}

// fullScene returns a scene in which the pod "filler" takes all CPU at home.
func fullScene(t testing.TB) *scene {
	s := newScene(t)
	s.fill("filler", 2000)
	return s
}

func (s *scene) kill() { s.must(cluster.Kill(context.Background(), devcluster.NomadKubelet)) }

func (s *scene) start() { s.must(cluster.Start(context.Background(), devcluster.NomadKubelet)) }

// crash kills nomad-kubelet with SIGKILL, and starts it again.
func (s *scene) crash() { s.kill(); s.start() }

// configure restarts nomad-kubelet with other settings of the virtual node, until the end of the test.
func (s *scene) configure(change func(*config.VirtualNode)) {
	s.configureAll(func(c *config.Config) { change(&c.VirtualNodes[0]) })
}

// configureAll is [scene.configure] for the whole configuration.
func (s *scene) configureAll(change func(*config.Config)) {
	s.writeConfig(cluster.ConfigFile(), change)
	s.Cleanup(func() {
		s.writeConfig(cluster.ConfigFile(), func(*config.Config) {})
		s.crash()
	})
	s.crash()
}

func (s *scene) writeConfig(file string, change func(*config.Config)) {
	c := cluster.Config()
	defaults(c)
	change(c)
	data, err := yaml.Marshal(c)
	s.must(err)
	s.must(os.WriteFile(file, data, 0o600))
}

// suspend pauses a component until resume is called, or the test ends.
func (s *scene) suspend(component string) (resume func()) {
	s.must(cluster.Signal(component, syscall.SIGSTOP))
	resume = func() { s.must(cluster.Signal(component, syscall.SIGCONT)) }
	s.Cleanup(resume)
	return resume
}

// metric returns the value of a series of nomad-kubelet, or 0 if it is unavailable.
func (s *scene) metric(series string) (value float64) {
	data, _ := kube.RESTClient().Get().AbsPath("/api/v1/nodes", virtual, "proxy/metrics").DoRaw(s.Context())
	_, text, _ := strings.Cut(string(data), "\nnomad_kubelet_"+series+" ")
	_, _ = fmt.Sscan(text, &value)
	return value
}
