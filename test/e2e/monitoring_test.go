package e2e

import (
	"fmt"
	"io"
	"io/fs"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// pullDelay is how long the registry of TestMonitoring takes for an image.
const pullDelay = 3 * time.Second

//test:lane test-monitoring
func TestAlertRules(t *testing.T) {
	shell(t, cluster, `promtool test rules test/e2e/testdata/alerts.yaml
		awk '/- alert:/ { name = $3 } /runbook_url/ { sub(".*/main/", ""); print name, $0 }' `+alertsFile+` |
		while read name page; do
			grep -x "# $name" $page; grep $name docs/operate/monitoring.md; grep $name test/e2e/testdata/alerts.yaml
		done`)
}

// TestMonitoring observes a cluster with the real Prometheus and the real OpenTelemetry Collector. The first virtual
// node is the one that install writes. The second has one Node for the pool.
//
//test:lane test-monitoring
func TestMonitoring(t *testing.T) {
	store := newOTLPStore(t)
	t.Setenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", store.URL+"/v1/traces")
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "100")
	text, err := os.ReadFile("../../internal/cli/install/testdata/virtual-node.yaml")
	must(t, err)
	var installed config.VirtualNode
	must(t, config.Decode(text, &installed))
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker, o.NodePerClient = false, installed.NodePerClient
		o.PolicyHCL = strings.Replace(deploynomad.Policy, `namespace "default"`, `namespace "`+installed.Namespace+`"`, 1)
		o.Configure = func(c *config.Config) {
			must(t, config.Decode(text, &c.VirtualNodes[0]))
			c.HealthAddress = healthAddress(*o)
			logging := []any{map[string]any{ // rotate logs sooner
				"type": "json-file", "config": []any{map[string]any{"max-file": "2", "max-size": "50k"}},
			}}
			c.VirtualNodes[0].Runtimes[""] = translate.Runtime{Driver: "docker", Config: map[string]any{"logging": logging}}
			second := c.VirtualNodes[0]
			second.NodePerClient = false
			second.Name, second.Taints = secondNode, &[]corev1.Taint{{Key: "second", Effect: corev1.TaintEffectNoSchedule}}
			second.Autoscale = &config.Autoscale{Resources: config.Limits{"cpu": 1, "memory": "1Gi"}} // for the dashboard
			c.VirtualNodes = append(c.VirtualNodes, second)
		}
	})
	_, err = h.nomad.Namespaces().Register(&api.Namespace{Name: installed.Namespace}, nil) // as install does
	must(t, err)
	prom, ns := h.startPrometheus(t), namespace(t, h.kube)
	const series = `count({job="nomad-kubelet", __name__=~"nomad_kubelet_.*"})`
	prom.expect(t, `nk_agents{node="nomad", state="connected"} == 1`)
	prom.expect(t, `nk_clients_present{node="nomad-second"} == 1`)
	before := prom.expect(t, series)

	t.Run("metrics", func(t *testing.T) { h.testMetrics(t, prom, ns) })
	t.Run("traces", func(t *testing.T) { testTraces(t, store) })
	t.Run("logs", func(t *testing.T) { h.testLogCollector(t, store, ns) })
	t.Run("pods add no series", func(t *testing.T) { prom.expect(t, series+" == "+before) })
	t.Run("runbooks", func(t *testing.T) {
		clients, _, err := h.nomad.Nodes().List(nil)
		must(t, err)
		t.Setenv("CLIENT_ID", clients[0].ID)
		t.Setenv("NAMESPACE", ns)
		t.Setenv("CLAIM", "data-diary-0")
		shell(t, h.Cluster, "sed s,kubernetes.io/hostname,nomad-kubelet.io/virtual-node, test/install/testdata/claim.yaml |"+
			"kubectl -n "+ns+" apply -f -; "+
			"kubectl -n "+ns+" rollout status statefulset/diary --timeout=1m")
		pages, _ := fs.Glob(os.DirFS("../.."), "docs/runbooks/*.md")
		for _, page := range pages {
			if err := testbed.RunPage(t.Context(), h.Cluster, page); err != nil {
				t.Error(err)
			}
		}
	})
	t.Run("alert", func(t *testing.T) {
		const critical = `ALERTS{alertstate="firing", severity="critical"`
		prom.expect(t, "absent("+critical+"})")
		must(t, h.Stop(t.Context(), devcluster.Nomad))
		prom.expect(t, critical+`, alertname="NomadKubeletNomadUnreachable"}`)
		prom.expect(t, "count("+critical+"}) == 1")
		h.start(t, devcluster.Nomad)
		prom.expect(t, "absent("+critical+"})")
	})
	t.Run("dashboard", prom.testDashboard)
}

func (h *testCluster) testMetrics(t *testing.T, prom *prometheus, ns string) {
	image := slowImage(t)
	create(t, h.kube, ns, pod("pulled", "", func(p *corev1.Pod) {
		p.Spec.NodeName = secondNode
		p.Spec.Containers = []corev1.Container{{
			Name: "c", Image: image, Command: []string{"/busybox", "sleep", "1d"},
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{"cpu": resource.MustParse("250m")}},
		}}
	}))
	create(t, h.kube, ns, pod("crashes", "test -e /v/ran || { touch /v/ran; exit 1; }", func(p *corev1.Pod) {
		p.Spec.RestartPolicy, p.Spec.Volumes = corev1.RestartPolicyOnFailure, []corev1.Volume{emptyDir("v")}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
	}))
	create(t, h.kube, ns, pod("rejected", "true", func(p *corev1.Pod) { p.Spec.HostPID = true }))
	huge := create(t, h.kube, ns, pod("huge", "true", func(p *corev1.Pod) {
		p.Spec.NodeName = secondNode // on the Node of a client, it would fail
		p.Spec.Containers[0].Resources = corev1.ResourceRequirements{
			Requests: corev1.ResourceList{"memory": resource.MustParse("10Ti")},
		}
	}))
	// Wait for several samples, so that the queries of the dashboard cannot miss them.
	prom.expect(t, `min_over_time(nk_pods_unplaced{node="nomad-second", reason="memory"}[3s]) == 1`)
	remove(t, h.kube, huge, nil)
	for _, query := range []string{
		`nk_pods{node="nomad", phase="Succeeded"} == 1`,
		`nk_pods{node="nomad-second", phase="Running"} == 1`,
		`nk_requested{node="nomad-second", resource="cpu"} == 0.25`,
		`nk_allocatable{node="nomad-second", resource="cpu"} >= 1`,
		`nk_container_restarts_total{node="nomad"} == 1`,
		`nk_pods_rejected_total{reason="UnsupportedByNomad"} == 1`,
		`sum(nk_pods_unplaced{}) == 0`,
		`sum(nk_pod_start_seconds_count{}) == 2`,
		`abs(sum(nk_pod_start_seconds_sum{}) - sum(nk_pod_start_step_seconds_sum{})) < 0.01`,
		fmt.Sprint(`nk_pod_start_step_seconds_sum{node="nomad-second", step="image"} >= `, pullDelay.Seconds()),
		`nk_pod_start_step_seconds_sum{node="nomad", step="image"} == 0`,
		`nk_event_lag_seconds_sum{} / nk_event_lag_seconds_count{} > 0 < 5`,
		// Each virtual node is scraped at its own port.
		`sum(up{job="kubelet"}) == 6`,
	} {
		prom.expect(t, query)
	}
	create(t, h.kube, ns, pod("measured", "sleep 1d"))
	for _, job := range []string{`job="kubelet", metrics_path="/metrics/cadvisor"`, `job="cadvisor"`} { // chart and page
		for pod, node := range map[string]string{"measured": "nomad-vnode-1", "pulled": secondNode} {
			prom.expect(t, fmt.Sprintf(`container_memory_working_set_bytes{%s, pod=%q, node=%q} > 0`, job, pod, node))
			prom.expect(t, fmt.Sprintf(`absent(container_memory_working_set_bytes{%s, pod=%q, node!=%q})`, job, pod, node))
		}
	}
}

// slowImage returns an image whose pull takes at least pullDelay.
func slowImage(t *testing.T) string {
	path, err := devcluster.StaticBusybox()
	must(t, err)
	return serveProgram(t, path, pullDelay)
}

// serveProgram starts a registry, and returns the name of an image whose entrypoint is the program.
func serveProgram(t *testing.T, path string, delay time.Duration) string {
	store := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "/blobs/") {
			time.Sleep(delay)
		}
		store.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	dir, program := filepath.Split(path)
	archive := t.TempDir() + "/layer.tar"
	must(t, exec.Command("tar", "-chf", archive, "-C", dir, program).Run())
	layer, err := tarball.LayerFromFile(archive, tarball.WithCompressionLevel(0))
	must(t, err)
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Entrypoint: []string{"/" + program}},
	})
	must(t, err)
	image, err = mutate.AppendLayers(image, layer)
	must(t, err)
	tag, err := name.NewTag(server.Listener.Addr().String() + "/" + program + ":1")
	must(t, err)
	must(t, remote.Write(tag, image))
	return tag.String()
}

// shell runs a script in the root of the repository, and returns its standard output.
func shell(t *testing.T, c *devcluster.Cluster, script string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "sh", "-exc", script)
	cmd.Dir, cmd.Stderr = "../..", &stderr
	cmd.Env = append(os.Environ(), "KUBECONFIG="+c.KubeconfigFile(), "PATH="+binDir()+":"+os.Getenv("PATH"))
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s%s", err, &stderr, out)
	}
	return string(out)
}
