package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/rest"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// scrape reads a path of the kubelet API as the administrator. It does not use the API server's node proxy, which
// rejects loopback addresses.
func scrape(t *testing.T, c *devcluster.Cluster, path string) (string, error) {
	t.Helper()
	conf, err := c.RESTConfig()
	if err != nil {
		t.Fatal(err)
	}
	conf.Insecure, conf.CAData, conf.CAFile = true, nil, ""
	client, err := rest.HTTPClientFor(conf)
	if err != nil {
		t.Fatal(err)
	}
	defer client.CloseIdleConnections()
	url := fmt.Sprintf("https://%s/%s", c.KubeletAddress(), path)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	out, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, out)
	}
	return string(out), err
}

// metricValue returns the value of the first series of a metric that has all labels, such as pod="p".
func metricValue(t *testing.T, metrics, name string, labels ...string) (v float64, ok bool) {
	t.Helper()
	for _, line := range strings.Split(metrics, "\n") {
		m := regexp.MustCompile(`^` + name + `(\{.*\})? (\S+)`).FindStringSubmatch(line)
		if m == nil {
			continue
		}
		has := true
		for _, l := range labels {
			has = has && strings.Contains(m[1], l)
		}
		if !has {
			continue
		}
		v, err := strconv.ParseFloat(m[2], 64)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		return v, true
	}
	return 0, false
}

// summaryOf waits until the node's summary has statistics of all containers of the pod.
func summaryOf(t *testing.T, c *devcluster.Cluster, p *corev1.Pod, limit time.Duration) (
	node statsapi.NodeStats, pod statsapi.PodStats) {
	t.Helper()
	eventually(t, limit, "the summary has statistics of pod "+p.Name, func() error {
		out, err := scrape(t, c, "stats/summary")
		if err != nil {
			return err
		}
		var s statsapi.Summary
		if err := json.Unmarshal([]byte(out), &s); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		for _, found := range s.Pods {
			if found.PodRef.UID == string(p.UID) && len(found.Containers) == len(p.Spec.Containers) {
				node, pod = s.Node, found
				return nil
			}
		}
		return fmt.Errorf("it is not among the %d pods of the summary", len(s.Pods))
	})
	return node, pod
}

// loadScript uses about a third of a core while /tmp/load exists.
const loadScript = `while :; do ` +
	`if [ -f /tmp/load ]; then i=0; while [ $i -lt 5000 ]; do i=$((i+1)); done; sleep 0.01; else sleep 1; fi; done`

// kernelScript prints a container's CPU time in nanoseconds and its working set in bytes, from cgroup v1 or v2.
const kernelScript = `cd /sys/fs/cgroup; if [ -f cpu.stat ]; then
	while read k v; do if [ $k = usage_usec ]; then echo ${v}000; fi; done < cpu.stat
	m=memory.current; s=memory.stat; f=inactive_file
else cat cpuacct/cpuacct.usage; m=memory/memory.usage_in_bytes; s=memory/memory.stat; f=total_inactive_file; fi
while read k v; do if [ $k = $f ]; then echo $(($(cat $m) - v)); fi; done < $s`

// kernelUsage returns the CPU time in seconds and the working set in bytes that the kernel has for container c.
func kernelUsage(t *testing.T, p *corev1.Pod) (cpu, memory float64) {
	t.Helper()
	out, errOut, code := execIn(t, p, "c", nil, "sh", "-c", kernelScript)
	if _, err := fmt.Sscan(out, &cpu, &memory); err != nil || code != 0 {
		t.Fatalf("reading the cgroup failed: stdout %q, stderr %q, exit code %d, error %v", out, errOut, code, err)
	}
	return cpu / 1e9, memory
}

// The metrics of a container agree with the kernel's values. Docker has a fixed time for a measurement.
//
//test:lane e2e-quiet test-docker
func TestContainerMetrics(t *testing.T) {
	ns := namespace(t, kube)
	// Its probes and commands use enough CPU time. A busy loop would starve the pods of other tests, which request none.
	p := pod("busy", loadScript, restart(corev1.RestartPolicyAlways))
	p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m")}
	p.Spec.Containers[0].ReadinessProbe = everySecond(execProbe("true"))
	p.Spec.Containers[0].StartupProbe = everySecond(corev1.ProbeHandler{
		TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt32(8080)},
	})
	p.Spec.Containers[0].StartupProbe.FailureThreshold = 60
	p.Spec.Containers = append(p.Spec.Containers, container("web", "busybox httpd -f -p 8080 -h /tmp"))
	p = await(t, kube, create(t, kube, ns, p), 90*time.Second, "ready", ready)
	labels := []string{`container="c"`, `pod="busy"`, `namespace="` + ns + `"`}
	var last float64
	for range 2 {
		before, _ := kernelUsage(t, p)
		var cpu float64
		// The first response may have a sample that was taken before, for another request.
		eventually(t, 30*time.Second, "the metrics have a new sample", func() error {
			out, err := scrape(t, cluster, "metrics/resource")
			if err != nil {
				return err
			}
			var ok bool
			cpu, ok = metricValue(t, out, "container_cpu_usage_seconds_total", labels...)
			if !ok || cpu < before {
				return fmt.Errorf("got CPU time %g s, the kernel had %g s before", cpu, before)
			}
			set, ok := metricValue(t, out, "container_memory_working_set_bytes", labels...)
			if _, kernel := kernelUsage(t, p); !ok || set < kernel/2 || set > kernel*2+4<<20 {
				return fmt.Errorf("got a working set of %g bytes, the kernel has %g", set, kernel)
			}
			return nil
		})
		after, _ := kernelUsage(t, p)
		if cpu > after || cpu <= last {
			t.Errorf("got CPU time %g s after %g s; the kernel had %g s before and %g s after",
				cpu, last, before, after)
		}
		t.Logf("CPU time %.3f s; the kernel had %.3f s before and %.3f s after", cpu, before, after)
		last = cpu
	}
	node, stats := summaryOf(t, cluster, p, 30*time.Second)
	if node.CPU == nil || *node.CPU.UsageCoreNanoSeconds == 0 || *node.Memory.WorkingSetBytes < 100<<20 ||
		*node.Fs.CapacityBytes == 0 {
		t.Errorf("got node statistics %+v", node)
	}
	if stats.Network == nil || stats.Network.Name != "eth0" || *stats.CPU.UsageCoreNanoSeconds < uint64(last*1e9) {
		t.Errorf("got pod statistics %+v", stats)
	}
	for path, metrics := range map[string]map[string][]string{
		"metrics/cadvisor": {
			"container_cpu_usage_seconds_total":     labels,
			"container_network_receive_bytes_total": {`pod="busy"`, `interface="eth0"`},
			"machine_cpu_cores":                     nil,
		},
		"metrics": {
			"kubelet_running_pods":       nil,
			"kubelet_running_containers": {`"running"`},
			"process_cpu_seconds_total":  nil,
		},
	} {
		out, err := scrape(t, cluster, path)
		if err != nil {
			t.Fatal(err)
		}
		for name, labels := range metrics {
			if v, ok := metricValue(t, out, name, labels...); !ok || v <= 0 && !strings.Contains(name, "network") {
				t.Errorf("%s: got %s%v = %g, want more than 0", path, name, labels, v)
			}
		}
	}
	// The agent reports probes asynchronously.
	eventually(t, 20*time.Second, "the metrics count the probes", func() error {
		out, err := scrape(t, cluster, "metrics/probes")
		if err != nil {
			return err
		}
		probes := func(name, probe string, more ...string) float64 {
			v, _ := metricValue(t, out, name, slices.Concat(labels, []string{`probe_type="` + probe + `"`}, more)...)
			return v
		}
		readiness := probes("prober_probe_total", "Readiness", `result="successful"`)
		startup := probes("prober_probe_total", "Startup", `result="successful"`)
		timed := probes("prober_probe_duration_seconds_count", "Startup")
		if readiness < 2 || startup != 1 || timed != 1 {
			return fmt.Errorf("got %g readiness probes and %g startup probes, %g with a duration; want 2, 1 and 1",
				readiness, startup, timed)
		}
		return nil
	})
}

// With metrics-server, kubectl top shows the virtual node and its pods, and the HorizontalPodAutoscaler scales a
// Deployment up and down.
//
//test:lane test-monitoring
func TestAutoscaling(t *testing.T) {
	t.Parallel()
	begin := time.Now()
	ns := namespace(t, kube)
	vm := create(t, kube, ns, pod("vm", "", func(p *corev1.Pod) {
		p.Spec.RuntimeClassName = ptr.To("nomad-vm")
		p.Spec.Containers = []corev1.Container{{
			Name: "vm", Image: devcluster.VMImagePath,
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{
				corev1.ResourceCPU: resource.MustParse("500m"), corev1.ResourceMemory: resource.MustParse("192Mi"),
			}},
		}}
	}))
	createLoad(t, ns)
	kubectl(t, "-n", ns, "rollout", "status", "deployment/load", "--timeout=90s")
	if err := cluster.StartMetricsServer(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Logf("metrics-server had metrics of the node after %.0f s", time.Since(begin).Seconds())
	row := regexp.MustCompile(`(?m)^` + devcluster.VirtualNode + ` +[1-9]\d*m? +\d+% +[1-9]\d*Mi +\d+%`)
	if out := kubectl(t, "top", "nodes"); !row.MatchString(out) {
		t.Errorf("kubectl top nodes:\n%s", out)
	}
	eventually(t, 60*time.Second, "kubectl top pods shows the usage", func() error {
		out, err := tryKubectl(t, "", "top", "pods", "-n", ns, "--containers", "--no-headers")
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		// The usage of the VM includes its guest. The load container is still idle, so its CPU usage may be 0.
		for _, want := range []string{`(?m)^load-\S+ +c +\d+m +\d+Mi`, `(?m)^vm +vm +[1-9]\d*m +[1-9]\d?Mi`} {
			if !regexp.MustCompile(want).MatchString(out) {
				return fmt.Errorf("no %s in\n%s", want, out)
			}
		}
		return nil
	})
	remove(t, kube, vm, ptr.To(int64(0)))

	createAutoscaler(t, ns)
	list, err := kube.CoreV1().Pods(ns).List(t.Context(), metav1.ListOptions{LabelSelector: "app=load"})
	if err != nil || len(list.Items) != 1 {
		t.Fatalf("got %d pods, want 1 (error: %v)", len(list.Items), err)
	}
	first := &list.Items[0]
	execIn(t, first, "c", nil, "touch", "/tmp/load")
	loadBegin := time.Now()
	awaitReplicas(t, ns, 90*time.Second, func(ready int32) bool { return ready >= 2 })
	t.Logf("scaled up %.0f s after the load began", time.Since(loadBegin).Seconds())
	execIn(t, first, "c", nil, "rm", "/tmp/load")
	loadEnd := time.Now()
	awaitReplicas(t, ns, 120*time.Second, func(ready int32) bool { return ready == 1 })
	t.Logf("scaled down %.0f s after the load ended; the test took %.0f s",
		time.Since(loadEnd).Seconds(), time.Since(begin).Seconds())
}

// createLoad creates the Deployment "load", which runs loadScript.
func createLoad(t *testing.T, ns string) {
	t.Helper()
	labels := map[string]string{"app": "load"}
	p := pod("load", loadScript, restart(corev1.RestartPolicyAlways))
	p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("100m"), corev1.ResourceMemory: resource.MustParse("32Mi"),
	}
	_, err := kube.AppsV1().Deployments(ns).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "load"},
		Spec: appsv1.DeploymentSpec{
			Replicas: ptr.To(int32(1)), Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: p.Spec},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
}

// createAutoscaler creates a HorizontalPodAutoscaler for the Deployment "load", with a target of half of the requested
// CPU time. It scales without the usual stabilization windows.
func createAutoscaler(t *testing.T, ns string) {
	t.Helper()
	cpu := &autoscalingv2.ResourceMetricSource{
		Name: corev1.ResourceCPU,
		Target: autoscalingv2.MetricTarget{
			Type: autoscalingv2.UtilizationMetricType, AverageUtilization: ptr.To(int32(50)),
		},
	}
	atOnce := &autoscalingv2.HPAScalingRules{StabilizationWindowSeconds: ptr.To(int32(0))}
	autoscaler := &autoscalingv2.HorizontalPodAutoscaler{
		ObjectMeta: metav1.ObjectMeta{Name: "load"},
		Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
			ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{
				APIVersion: "apps/v1", Kind: "Deployment", Name: "load",
			},
			MinReplicas: ptr.To(int32(1)),
			MaxReplicas: 2,
			Metrics:     []autoscalingv2.MetricSpec{{Type: autoscalingv2.ResourceMetricSourceType, Resource: cpu}},
			Behavior:    &autoscalingv2.HorizontalPodAutoscalerBehavior{ScaleUp: atOnce, ScaleDown: atOnce},
		},
	}
	_, err := kube.AutoscalingV2().HorizontalPodAutoscalers(ns).Create(t.Context(), autoscaler, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
}

// awaitReplicas waits until all replicas of the Deployment "load" are ready, and their number is enough.
func awaitReplicas(t *testing.T, ns string, limit time.Duration, enough func(ready int32) bool) {
	t.Helper()
	eventually(t, limit, "the Deployment is scaled", func() error {
		d, err := kube.AppsV1().Deployments(ns).Get(t.Context(), "load", metav1.GetOptions{})
		if err != nil {
			return err
		}
		if d.Status.ReadyReplicas != d.Status.Replicas || !enough(d.Status.ReadyReplicas) {
			h, err := kube.AutoscalingV2().HorizontalPodAutoscalers(ns).Get(t.Context(), "load", metav1.GetOptions{})
			if err != nil {
				return err
			}
			return fmt.Errorf("%d of %d replicas are ready; status of the autoscaler: %s",
				d.Status.ReadyReplicas, d.Status.Replicas, toJSON(t, h.Status))
		}
		return nil
	})
}
