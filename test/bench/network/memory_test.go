package network

import (
	"context"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/cgroupof"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/policylab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
)

var (
	clusterPods = flag.Int("cluster-pods", 5000, "number of pods in the cluster of BenchmarkMemory")
	earlier     = flag.String("earlier", "", "absolute path of another netbridge, which BenchmarkMemory also measures")
)

// The limits of the tasks in deploy/nomad, without oversubscription.
const agentMB, fixedNodeMB = 128, 64

// BenchmarkMemory runs the agent of a Nomad client within the limit of its job, beside a large cluster.
func BenchmarkMemory(b *testing.B) {
	bed := newTestbed(b)
	bed.ns.Run("ip link set lo up")
	c := &largeCluster{Lab: policylab.New(b, kubetest.Start(b, bed.ns, router))}
	settings := fabric.Settings{}
	settings.Complete()
	must(b, netstore.SetUp(b.Context(), c.Kube, kubetest.Accounts))
	must(b, registry.InKubernetes(c.Kube, netstore.Namespace, "default").SetSettings(b.Context(), settings))
	program := filepath.Join(bin, "netbridge")
	for _, n := range []int{0, *clusterPods / 2, *clusterPods} {
		c.grow(b, n)
		if n > 0 && *earlier != "" {
			c.measure(b, *earlier, false)
		}
		c.measure(b, program, n == *clusterPods)
	}
	b.Run("fixed-node", func(b *testing.B) { c.measureFixedNode(b, program) })
}

type largeCluster struct {
	policylab.Lab
	pods int
}

// start runs a task until the benchmark ends.
func start(b *testing.B, task *cgroupof.Task, env string, args ...string) {
	log, err := os.Create(filepath.Join(b.TempDir(), "log"))
	must(b, err)
	cmd := exec.Command(task.Program, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "GOGC=", env), log
	must(b, cmd.Start())
	b.Cleanup(func() {
		_, _, _ = cmd.Process.Kill(), cmd.Wait(), log.Close() // the kernel may have killed it
		if out, _ := os.ReadFile(log.Name()); b.Failed() {
			b.Logf("%s", out[max(0, len(out)-2000):])
		}
		await(b, "end of its children", time.Minute, func() bool { return len(task.Processes(b)) == 0 })
	})
}

var watchesPods = regexp.MustCompile(`apiserver_longrunning_requests{.*resource="pods".*verb="WATCH".*} (\d+)`)

// podWatches returns the number of watches of pods. The API server has one itself.
func (c *largeCluster) podWatches(ctx context.Context) (n int) {
	metrics, _ := c.Kube.Discovery().RESTClient().Get().AbsPath("/metrics").DoRaw(ctx) // none after an error
	if match := watchesPods.FindSubmatch(metrics); match != nil {
		n, _ = strconv.Atoi(string(match[1]))
	}
	return n
}

// measure starts an agent. With full, it also gets local pods. After a restart of the API server, it then gets all
// objects again, while it still has the old ones.
func (c *largeCluster) measure(b *testing.B, program string, full bool) {
	name := fmt.Sprintf("%d pods and %d policies", c.pods, c.pods/5)
	if program == *earlier {
		name += ", earlier"
	}
	b.Run(name, func(b *testing.B) {
		task, dir := cgroupof.NewTask(b, program, agentMB), b.TempDir()
		must(b, os.WriteFile(dir+"/agent.yaml", fmt.Appendf(nil, `{node: {kind: nomad, endpoint: %s}, networkPolicies: true,
			nomad: {address: %q}, kubernetes: {kubeconfig: %q, recordsNamespace: %s},
			cni: {configDir: %[5]q}, stateDir: %[5]q, socket: /run/netbridge-bench-%d.sock}`,
			router, c.Nomad.Address, c.Kubeconfig(kubetest.Admin), netstore.Namespace, dir, os.Getpid()), 0o600))
		b.Cleanup(func() { _ = os.Remove(fmt.Sprintf("/run/netbridge-bench-%d.sock", os.Getpid())) })
		must(b, policyrules.Remove())
		start(b, task, "GOMEMLIMIT=", "agent", "--config", dir+"/agent.yaml")
		until := func(what string, done func() bool) {
			began := time.Now()
			await(b, what, 90*time.Second, func() bool { time.Sleep(200 * time.Millisecond); return task.Kills() > 0 || done() })
			took := time.Since(began)
			time.Sleep(2 * time.Second)
			now, peak := task.Memory()
			report.Goal(b, "netbridge: "+name+", "+what, fmt.Sprintf("peak %d MiB, %d kills", peak, task.Kills()),
				fmt.Sprintf("then %d MiB; %.1f s", now, took.Seconds()), "no kill", task.Kills() == 0 || program == *earlier)
		}
		until("start", func() bool { return policyrules.Read() != nil }) // it has the table only with all pods
		if full {
			c.measureNewPods(b, dir)
			until("100 local pods", func() bool { return true })
			watches, seen := c.podWatches(b.Context()), 0
			c.Stop()
			c.Up()
			until("restart of the API server", func() bool {
				if c.podWatches(b.Context()) >= watches {
					seen++
				}
				return seen > 2 // the agent's first watch fails at once, because its version is too old
			})
		}
	})
}

// measureNewPods gives addresses to pods that policies select, in all namespaces.
func (c *largeCluster) measureNewPods(b *testing.B, stateDir string) {
	store, err := ipam.Open(stateDir + "/ipam")
	must(b, err)
	var times []time.Duration
	for i := range 100 {
		first := i * (c.pods / 10) / 100 * 10
		pod := c.Pod(fmt.Sprint("team-", first/100), fmt.Sprint("app-", first))
		owner := ipam.Owner{Container: c.Allocate(policylab.JobID(pod)), Netns: "/"} // so the address is not collected
		time.Sleep(300 * time.Millisecond)                                           // as Docker takes for the pause container
		began := time.Now()
		address, _, err := store.Add(owner, []netip.Prefix{netip.MustParsePrefix("10.77.200.0/24")})
		must(b, err)
		c.Await("the pod's policies", func() bool { return policyrules.Read()[address] == policyrules.Checked })
		times = append(times, time.Since(began))
	}
	report.Add("netbridge: from a pod's address until it is allowed", fmt.Sprintf("p50 %d ms, p99 %d ms",
		figures.Quantile(times, 0.5).Milliseconds(), figures.Quantile(times, 0.99).Milliseconds()), "")
}

// measureFixedNode sends the list of all pods through the proxy of kube-proxy. That is more than it ever asks for.
func (c *largeCluster) measureFixedNode(b *testing.B, program string) {
	task, dir := cgroupof.NewTask(b, program, fixedNodeMB), b.TempDir()
	start(b, task, "GOMEMLIMIT=", "fixed-node", "nomad", "--kubeconfig", c.Kubeconfig(kubetest.Admin),
		"--listen=127.0.0.1:7443", "--cert-file", dir+"/crt", "--key-file", dir+"/key")
	await(b, "list", time.Minute, func() bool {
		return exec.Command(filepath.Join(bin, "kubectl"), "--server=https://127.0.0.1:7443", "--token", kubetest.Admin,
			"--certificate-authority", dir+"/crt", "get", "--raw=/api/v1/pods?resourceVersion=0").Run() == nil
	})
	_, peak := task.Memory()
	report.Goal(b, "fixed-node", fmt.Sprintf("peak %d MiB, %d kills", peak, task.Kills()), "", "no kill", task.Kills() == 0)
}

// The objects of an application. It has 10 pods, and 10 applications share a namespace.
const (
	appPolicy = `{metadata: {name: %[1]s}, spec: {podSelector: {matchLabels: {app: %[1]s}}, ingress: [
  {from: [{podSelector: {matchLabels: {tier: web}}}, {namespaceSelector: {matchLabels: {team: a}}}], ports: [{port: http}]}]}}`
	appEgress = `{metadata: {name: %[1]s-egress}, spec: {podSelector: {matchLabels: {app: %[1]s}}, policyTypes: [Egress], egress: [
  {to: [{namespaceSelector: {}, podSelector: {matchLabels: {tier: web}}}], ports: [{port: 8080}]},
  {to: [{podSelector: {matchLabels: {app: %[1]s}}}, {ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}], ports: [{port: 443}]}]}}`
	appService = `{metadata: {name: %[1]s}, spec: {selector: {app: %[1]s}, ports: [{name: http, port: 80, targetPort: http}]}}`
	appPod     = `
metadata:
  labels: {app: %[1]s, tier: web, pod-template-hash: 7c5ddbdf54, app.kubernetes.io/name: %[1]s, app.kubernetes.io/version: v1}
  annotations: {prometheus.io/scrape: "true", checksum/config: 9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08}
spec:
  nodeName: node
  volumes: [{name: config, configMap: {name: %[1]s}}, {name: tmp, emptyDir: {}}]
  containers:
    - &container
      name: app
      image: registry.example.com/team/%[1]s:1.2.3
      args: [--config=/etc/app/config.yaml, --log-level=info]
      ports: [{name: http, containerPort: 8080}]
      env: [{name: MODE, value: production}, {name: DATABASE, value: "postgres://db.example.com/app"},
        {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}},
        {name: PASSWORD, valueFrom: {secretKeyRef: {name: %[1]s, key: password}}}]
      resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 256Mi}}
      readinessProbe: {httpGet: {path: /ready, port: http}}
      volumeMounts: [{name: config, mountPath: /etc/app}, {name: tmp, mountPath: /tmp}]
    - {<<: *container, name: sidecar, ports: [{name: metrics, containerPort: 9090}]}
status:
  phase: Running
  conditions: [{type: Initialized, status: "True"}, {type: Ready, status: "True"}, {type: ContainersReady, status: "True"},
    {type: PodScheduled, status: "True"}, {type: PodReadyToStartContainers, status: "True"}]
  containerStatuses:
    - &status
      name: app
      ready: true
      state: {running: {startedAt: "2026-01-01T00:00:00Z"}}
      image: registry.example.com/team/%[1]s:1.2.3
      imageID: registry.example.com/team/%[1]s@sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
      containerID: containerd://9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08
    - {<<: *status, name: sidecar}`
)

// grow adds namespaces until the cluster has n pods. No machine runs them.
func (c *largeCluster) grow(b *testing.B, n int) {
	g, ctx := errgroup.WithContext(b.Context())
	g.SetLimit(32)
	for ; c.pods < n; c.pods += 10 {
		first, namespace := c.pods, metav1.ObjectMeta{Name: fmt.Sprint("team-", c.pods/100)}
		if first%100 == 0 {
			_, err := c.Kube.CoreV1().Namespaces().Create(b.Context(), &corev1.Namespace{ObjectMeta: namespace}, metav1.CreateOptions{})
			must(b, err)
			account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}
			_, err = c.Kube.CoreV1().ServiceAccounts(namespace.Name).Create(b.Context(), account, metav1.CreateOptions{})
			must(b, err)
		}
		g.Go(func() error { return addApp(ctx, c.Kube, namespace.Name, first) })
	}
	must(b, g.Wait())
}

// addApp creates the application whose first pod has the given number.
func addApp(ctx context.Context, kube kubernetes.Interface, namespace string, first int) error {
	name, policy, service, pod := fmt.Sprint("app-", first), &networkingv1.NetworkPolicy{}, &corev1.Service{}, &corev1.Pod{}
	egress := &networkingv1.NetworkPolicy{}
	for text, object := range map[string]any{appPolicy: policy, appEgress: egress, appService: service, appPod: pod} {
		if err := yaml.Unmarshal(fmt.Appendf(nil, text, name), object); err != nil {
			return err
		}
	}
	for _, p := range []*networkingv1.NetworkPolicy{policy, egress} {
		if _, err := kube.NetworkingV1().NetworkPolicies(namespace).Create(ctx, p, metav1.CreateOptions{}); err != nil {
			return err
		}
	}
	if _, err := kube.CoreV1().Services(namespace).Create(ctx, service, metav1.CreateOptions{}); err != nil {
		return err
	}
	for i := first; i < first+10; i++ {
		pod.Name = fmt.Sprint(name, "-7c5ddbdf54-", i)
		pod.Status.PodIP = netip.AddrFrom4([4]byte{10, 244, byte(i >> 8), byte(i)}).String()
		created, err := kube.CoreV1().Pods(namespace).Create(ctx, pod, metav1.CreateOptions{})
		if err == nil {
			pod.Status.QOSClass = created.Status.QOSClass
			created.Status = pod.Status
			_, err = kube.CoreV1().Pods(namespace).UpdateStatus(ctx, created, metav1.UpdateOptions{FieldManager: "kubelet"})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
