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
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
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
	slot    *testbed.Slot
	cluster *testCluster
	report  *figures.Report
)

func TestMain(m *testing.M) {
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		os.Exit(m.Run())
	}
	need.MachineForMain()
	os.Exit(run(m))
}

func run(m *testing.M) (code int) {
	ctx, cancel := context.WithCancel(context.Background())
	code = 1
	defer func() {
		cancel() // first, because the API server waits for open watches when it stops
		if slot == nil {
			return
		}
		if err := slot.Release(code != 0); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
			code = 1
		}
	}()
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
func start(ctx context.Context) (err error) {
	if slot, err = testbed.Lease("bench"); err != nil {
		return err
	}
	cluster = &testCluster{}
	if cluster.proxy, err = startProxy(slot.Port(0), fmt.Sprint("http://127.0.0.1:", slot.Ports.NomadHTTP)); err != nil {
		return err
	}
	cluster.marksDir = filepath.Join(slot.Home, "marks")
	if err := os.Mkdir(cluster.marksDir, 0o755); err != nil {
		return err
	}
	var node config.VirtualNode
	c, err := slot.Start(ctx, devcluster.Options{
		MockRuntime: true, VMImage: true, Sandbox: true, VMPods: *program == "",
		CacheDir: filepath.Join(testbed.Root, ".dev", "bench-cache"),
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
			vn.Runtimes[tapClass] = translate.Runtime{
				Driver: translate.DriverQemu, Config: map[string]any{translate.ConfigNetwork: translate.VMNetworkTap},
			}
			vn.HostAccess.HostPaths = []string{cluster.marksDir}
			c.Complete()
			node = *vn
		},
	})
	if err != nil {
		return err
	}
	cluster.Cluster, cluster.kube, cluster.nomad = c.Cluster, c.Kube, c.Nomad
	return cluster.connect(ctx, node)
}

func (tc *testCluster) connect(ctx context.Context, node config.VirtualNode) (err error) {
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
