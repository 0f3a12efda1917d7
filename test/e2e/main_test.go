package e2e

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The shared cluster. Tests that stop components of it start their own cluster, see [newTestCluster].
var (
	slot    *testbed.Slot
	cluster *devcluster.Cluster
	kube    *kubernetes.Clientset
	restCfg *rest.Config
	nomad   *api.Client
)

var (
	must, eventually  = testbed.Must, testbed.Eventually
	patient, strictly = testbed.Patient, testbed.Strictly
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

// cacheDir returns the directory with the images of the shared cluster.
func cacheDir() string {
	return cmp.Or(os.Getenv("E2E_CACHE"), testbed.Cache)
}

func binDir() string { return testbed.Bin }

var sharedCluster = flag.Bool("shared", true, "start the shared cluster; tests with their own cluster do not need it")

var likeInstalled = flag.Bool("like-installed", false, "give the shared cluster Services, their names, and the VM network tap")

func TestMain(m *testing.M) {
	need.MachineForMain()
	flag.Parse()
	os.Exit(stopStorage(run(m)))
}

func run(m *testing.M) (code int) {
	ctx := context.Background()
	var err error
	if slot, err = testbed.Lease("e2e"); err != nil {
		return fail(err)
	}
	defer func() {
		if err := slot.Release(code != 0); err != nil {
			code = fail(err)
		}
	}()
	dir := slot.Dir()
	opts := devcluster.Options{Dir: dir, BinDir: binDir(), MockRuntime: true, VMImage: true}
	opts.Sandbox = fileExists(filepath.Join(binDir(), "runsc")) // only TestSandbox needs it
	opts.VMPods, opts.KernelRights = *vmPods, true
	if opts.Services = *likeInstalled; *likeInstalled {
		opts.VMNetwork = translate.VMNetworkTap
	}
	static := filepath.Join(dir, staticVolume)
	if err := os.Mkdir(static, 0o755); err != nil {
		return fail(err)
	}
	opts.PolicyHCL = deploynomad.Policy + fmt.Sprintf("host_volume %q {\n  policy = \"write\"\n}\n", staticVolume)
	opts.ExtraNomadHCL = fmt.Sprintf("client {\n  host_volume %q {\n    path = %q\n  }\n}\n", staticVolume, static)
	opts.CacheDir, opts.VMCacheDir = cacheDir(), testbed.Cache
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
	tools := []devcluster.Prerequisite{
		devcluster.Program("nft", "nftables"), devcluster.Program("qemu-img", "qemu-utils"), devcluster.DebianKeys(),
		devcluster.Program("pgrep", "procps"), devcluster.Program("mkfs.ext4", "e2fsprogs"),
		devcluster.Program("xz", "xz-utils"), devcluster.Program("depmod", "kmod"),
	}
	if err := devcluster.Require(ctx, tools, true, os.Stdout); err != nil {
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
	if err := hideStatus500(&opts); err != nil {
		return fail(err)
	}
	start := time.Now()
	shared, err := slot.Start(ctx, opts)
	if err != nil {
		return fail(err)
	}
	fmt.Printf("started the shared cluster in %.1f s\n", time.Since(start).Seconds())
	cluster, restCfg, kube, nomad = shared.Cluster, shared.REST, shared.Kube, shared.Nomad
	if err := favourVMs(); err != nil {
		return fail(err)
	}
	return m.Run()
}

// allowDiaries lets pods mount the directories of [diary].
func allowDiaries(c *config.Config) {
	c.VirtualNodes[0].HostAccess.HostPaths = []string{"/tmp/nke2e-allowed"}
}

func fail(err error) int {
	fmt.Fprintln(os.Stderr, "e2e:", err)
	return 1
}

// jobID returns the ID of the pod's Nomad job.
func jobID(c *devcluster.Cluster, p *corev1.Pod) string {
	return translate.JobID(c.ClusterID(), p.UID)
}
