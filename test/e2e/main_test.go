package e2e

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The shared cluster. Tests that stop components of it start their own cluster, see [newTestCluster].
var (
	cluster *devcluster.Cluster
	kube    *kubernetes.Clientset
	restCfg *rest.Config
	nomad   *api.Client
)

const (
	// secondNode is another virtual node of the same nomad-kubelet.
	secondNode = "nomad-second"
	// drainedNode is the virtual node that TestDrain drains.
	drainedNode = "nomad-drained"
	// staticVolume is a host volume in the configuration of the Nomad client. Its directory in the shared cluster's
	// directory has the same name.
	staticVolume = "static"
)

// portBase returns the first port of the shared cluster. The ports of the other clusters follow. With another
// E2E_PORT_BASE, the tests of two checkouts can run at the same time.
func portBase() int {
	if n, err := strconv.Atoi(os.Getenv("E2E_PORT_BASE")); err == nil {
		return n
	}
	return 21000
}

var ownClusters atomic.Int32

// nextPorts returns the first of 20 ports that no other cluster of this process has. They also select its subnet.
func nextPorts() int { return portBase() + 80 + 20*int(ownClusters.Add(1)) }

// cacheDir returns the directory with the images of the shared cluster.
func cacheDir() string {
	return cmp.Or(os.Getenv("E2E_CACHE"), filepath.Join(binDir(), "..", ".dev", "test-cache"))
}

// binDir returns the repository's bin/.
func binDir() string {
	dir, err := filepath.Abs("../../bin")
	if err != nil {
		panic(err)
	}
	return dir
}

var sharedCluster = flag.Bool("shared", true, "start the shared cluster; tests with their own cluster do not need it")

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(stopStorage(run(m)))
}

func run(m *testing.M) int {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "nke2e")
	if err != nil {
		return fail(err)
	}
	defer devcluster.RemoveAll(dir)
	opts := options(dir, portBase())
	opts.MockRuntime, opts.VMImage = true, true
	_, err = os.Stat(filepath.Join(binDir(), "runsc"))
	opts.Sandbox = err == nil // only TestSandbox needs it
	static := filepath.Join(dir, staticVolume)
	if err := os.Mkdir(static, 0o755); err != nil {
		return fail(err)
	}
	opts.PolicyHCL = deploynomad.Policy + fmt.Sprintf("host_volume %q {\n  policy = \"write\"\n}\n", staticVolume)
	opts.ExtraNomadHCL = fmt.Sprintf("client {\n  host_volume %q {\n    path = %q\n  }\n}\n", staticVolume, static)
	opts.CacheDir = cacheDir()
	opts.APIServerFlags = []string{ // Kubernetes 1.37 has these features by default
		"--feature-gates=EnvFiles=true,ImageVolume=true,ClusterTrustBundle=true,ClusterTrustBundleProjection=true",
		"--runtime-config=certificates.k8s.io/v1beta1/clustertrustbundles=true",
	}
	opts.Out = os.Stdout
	opts.Configure = func(c *config.Config) {
		allowDiaries(c)
		c.LeaderElection.LeaseDuration.Duration = patient(devcluster.LeaseDuration)
		c.VirtualNodes[0].HostAccess.HostPorts = true
		c.VirtualNodes[0].HostAccess.ImageHosts = []string{"127.0.0.1"}
		addTapRuntime(&c.VirtualNodes[0])
		addBadAccelerator(&c.VirtualNodes[0])
		c.VirtualNodes[0].Runtimes[firstLayoutClass] = translate.Runtime{
			Driver: translate.DriverDocker, Config: map[string]any{"force_pull": false},
		}
		second := c.VirtualNodes[0]
		second.Name, second.Labels = secondNode, map[string]string{"example.com/second": "yes"}
		second.HostAccess, second.ProcessLimit = translate.HostAccess{}, secondNodeProcesses
		second.MemoryOversubscription = new(false)
		// Only pods that tolerate this taint run there. The other pods for virtual nodes run on the first one.
		second.Taints = &[]corev1.Taint{{Key: "example.com/second", Effect: corev1.TaintEffectNoSchedule}}
		drained := second
		drained.Name, drained.Labels = drainedNode, map[string]string{"example.com/drained": "yes"}
		drained.Taints = &[]corev1.Taint{{Key: "example.com/drained", Effect: corev1.TaintEffectNoSchedule}}
		c.VirtualNodes = append(c.VirtualNodes, second, drained)
	}
	if err := devcluster.Prerequisites(ctx, opts, true, os.Stdout); err != nil {
		return fail(err)
	}
	nft := []devcluster.Prerequisite{devcluster.Program("nft", "nftables")}
	if err := devcluster.Require(ctx, nft, true, os.Stdout); err != nil {
		return fail(err)
	}
	if !*sharedCluster {
		cluster = &devcluster.Cluster{} // the helpers read their defaults from it
		return m.Run()
	}
	if err := installClientPrograms(dir, ""); err != nil {
		return fail(err)
	}
	opts.BinDir = filepath.Join(dir, "bin") + string(filepath.ListSeparator) + opts.BinDir
	start := time.Now()
	cluster, err = devcluster.Up(ctx, opts)
	if err != nil {
		if cluster != nil {
			_ = cluster.Down(ctx) // report only the first error
		}
		return fail(err)
	}
	fmt.Printf("started the shared cluster in %.1f s\n", time.Since(start).Seconds())
	defer func() {
		if err := cluster.Down(ctx); err != nil {
			fmt.Fprintln(os.Stderr, "stopping the shared cluster:", err)
		}
	}()
	if restCfg, kube, nomad, err = clients(cluster); err != nil {
		return fail(err)
	}
	if err := favourVMs(); err != nil {
		return fail(err)
	}
	code := m.Run()
	if code != 0 {
		saveLogs(cluster)
	}
	return code
}

// allowDiaries lets pods mount the directories of [diary].
func allowDiaries(c *config.Config) {
	c.VirtualNodes[0].HostAccess.HostPaths = []string{"/tmp/nke2e-allowed"}
}

func fail(err error) int {
	fmt.Fprintln(os.Stderr, "e2e:", err)
	return 1
}

// options returns the options that all clusters of the tests have.
func options(dir string, ports int) devcluster.Options {
	return devcluster.Options{Dir: dir, BinDir: binDir(), PortBase: ports, Timeout: patient(90 * time.Second)}
}

func clients(c *devcluster.Cluster) (*rest.Config, *kubernetes.Clientset, *api.Client, error) {
	cfg, err := c.RESTConfig()
	if err != nil {
		return nil, nil, nil, err
	}
	cfg.QPS, cfg.Burst = 500, 1000
	k, err := kubernetes.NewForConfig(cfg)
	if err != nil {
		return nil, nil, nil, err
	}
	n, err := c.NomadClient()
	return cfg, k, n, err
}

// saveLogs copies the logs of the components to .dev/e2e-logs.
func saveLogs(c *devcluster.Cluster) {
	to := filepath.Join(binDir(), "..", ".dev", "e2e-logs", c.ClusterID())
	_ = os.RemoveAll(to) // from an earlier run
	if err := os.CopyFS(to, os.DirFS(filepath.Join(c.Dir(), "logs"))); err != nil {
		fmt.Fprintln(os.Stderr, "saving the logs:", err)
		return
	}
	fmt.Fprintln(os.Stderr, "the logs of the components are in .dev/e2e-logs/"+c.ClusterID())
}

// jobID returns the ID of the pod's Nomad job.
func jobID(c *devcluster.Cluster, p *corev1.Pod) string {
	return translate.JobID(c.ClusterID(), p.UID)
}
