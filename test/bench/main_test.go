package bench

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var (
	strict     = flag.Bool("strict", false, "fail when a goal is missed")
	pairs      = flag.Int("pairs", 20, "number of single pods, and of direct jobs, to measure")
	manyCount  = flag.Int("pods", 300, "number of pods to create at once")
	rounds     = flag.Int("rounds", 2, "number of rounds with that many pods, and with as many direct jobs")
	atOnce     = flag.Int("at-once", 32, "number of requests to send at the same time")
	withLogs   = flag.Bool("logs", true, "collect the logs of direct jobs, as Nomad does by default")
	memoryPods = flag.Int("memory-pods", 1000, "number of pods for the memory benchmarks; 0 skips them")
	liveRounds = flag.Int("live-rounds", 5, "number of updates of each object that volumes project")
	window     = flag.Duration("probe-window", 20*time.Second, "how long to record probes")
	crashers   = flag.Int("crash-pods", 20, "number of pods that crash")
	settle     = flag.Duration("settle", 20*time.Second, "how long nomad-kubelet is idle before its memory is read")
	program    = flag.String("program", "", "absolute path of the nomad-kubelet to measure (default bin/nomad-kubelet)")
	portBase   = flag.Int("port-base", 23000, "first of the 20 ports that the cluster uses")
	output     = flag.String("figures", "../../.dev/bench.json", "the JSON file to write")
)

const (
	image = "busybox:1.36"

	mockClass = "nomad-mock"
	// execClass is a mock runtime whose tasks also pretend to run commands.
	execClass = "nomad-mock-exec"
	// directNamespace is the Nomad namespace of direct jobs. nomad-kubelet does not watch it, so direct jobs cause it
	// no work.
	directNamespace = "bench-direct"
	directCluster   = "direct"
)

// testCluster is the cluster under measurement.
type testCluster struct {
	*devcluster.Cluster
	kube    *kubernetes.Clientset
	nomad   *api.Client
	proxy   *proxy
	profile translate.NodeProfile
	pods    *podWatch
	direct  *jobWatch
	// marksDir contains the marker files of all benchmarks. See [marks].
	marksDir string
}

var (
	cluster *testCluster
	report  *figures.Report
)

func TestMain(m *testing.M) {
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		os.Exit(m.Run())
	}
	os.Exit(run(m))
}

func run(m *testing.M) int {
	ctx, cancel := context.WithCancel(context.Background())
	code := 1
	// The context ends first, because the API server waits for open watches when it stops.
	defer func() { cancel(); stop(code == 0) }()
	if err := start(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		return code
	}
	report = figures.New(*strict)
	code = m.Run()
	if err := report.Write(*output); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		code = 1
	}
	return code
}

// start starts the cluster, and the watches that the benchmarks get their times from.
func start(ctx context.Context) error {
	bin, err := filepath.Abs("../../bin")
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "nkbench")
	if err != nil {
		return err
	}
	cluster = &testCluster{}
	if cluster.proxy, err = startProxy(*portBase+19, fmt.Sprintf("http://127.0.0.1:%d", *portBase+6)); err != nil {
		return err
	}
	cluster.marksDir = filepath.Join(dir, "marks")
	if err := os.Mkdir(cluster.marksDir, 0o755); err != nil {
		return err
	}
	var node config.VirtualNode
	cluster.Cluster, err = devcluster.Up(ctx, devcluster.Options{
		Dir: dir, BinDir: bin, PortBase: *portBase, MockRuntime: true, VMImage: true, Sandbox: true,
		CacheDir: filepath.Join(bin, "..", ".dev", "bench-cache"),
		// For debugging: Nomad's profiles show how many queries are waiting.
		ExtraNomadHCL: "enable_debug = true\n" +
			// Each pod reserves at least 2 MHz, so 1000 pods and the agent do not fit on 2 cores.
			fmt.Sprintf("client { cpu_total_compute = %d }\n", 1000*max(3, runtime.NumCPU())),
		Out: os.Stdout, NomadKubelet: *program,
		Configure: func(c *config.Config) {
			c.Nomad.Address = cluster.proxy.address
			c.WebhookAddress = ""            // an earlier release in -program lacks this key
			c.Kubelet.NoDirectStreams = true // package kubelet measures the direct path
			vn := &c.VirtualNodes[0]
			vn.PodsPerClient = 2000
			mock := vn.Runtimes[mockClass]
			vn.Runtimes[execClass] = execRuntime(mock)
			vn.HostAccess.HostPaths = []string{cluster.marksDir}
			c.Complete()
			node = *vn
		},
	})
	if err != nil {
		return err
	}
	return cluster.connect(ctx, node)
}

func (tc *testCluster) connect(ctx context.Context, node config.VirtualNode) error {
	cfg, err := tc.RESTConfig()
	if err != nil {
		return err
	}
	cfg.QPS, cfg.Burst = 2000, 4000
	cfg.ContentType = "application/vnd.kubernetes.protobuf"
	if tc.kube, err = kubernetes.NewForConfig(cfg); err != nil {
		return err
	}
	if tc.nomad, err = tc.NomadClient(); err != nil {
		return err
	}
	if _, err := tc.nomad.Namespaces().Register(&api.Namespace{Name: directNamespace}, nil); err != nil {
		return err
	}
	// nomad-kubelet discovers these values itself. sameShape verifies that they are right.
	tc.profile = config.Profile(node)
	tc.profile.MemoryOversubscription = true
	if tc.profile.Region, err = tc.nomad.Agent().Region(); err != nil {
		return err
	}
	tc.pods = newPodWatch()
	factory := informers.NewSharedInformerFactory(tc.kube, 0)
	if err := tc.pods.follow(ctx, factory.Core().V1().Pods().Informer()); err != nil {
		return err
	}
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	tc.direct = newJobWatch()
	tc.direct.follow(ctx, tc.nomad, directNamespace)
	return nil
}

// stop stops and deletes the cluster. After a failed run, it copies the logs to .dev/bench-logs.
func stop(ok bool) {
	if cluster == nil || cluster.Cluster == nil {
		return
	}
	if !ok {
		const to = "../../.dev/bench-logs"
		_ = os.RemoveAll(to) // from an earlier run
		if err := os.CopyFS(to, os.DirFS(filepath.Join(cluster.Dir(), "logs"))); err != nil {
			fmt.Fprintln(os.Stderr, "save logs:", err)
		}
	}
	if err := cluster.Down(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "stop cluster:", err)
		return
	}
	_ = os.RemoveAll(cluster.Dir()) // Down keeps the logs
}
