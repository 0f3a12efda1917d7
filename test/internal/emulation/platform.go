package emulation

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// period is the pause between the passes of the controllers.
const period = 500 * time.Millisecond

// Platform is a running [Profile].
type Platform struct {
	Profile
	t       *testing.T
	dir     string // the state directory of the cluster
	cluster *devcluster.Cluster
	slot    *testbed.Slot
	kube    kubernetes.Interface
	// background has the controllers, which end with the test.
	background sync.WaitGroup
	lookups    sync.Map // how often the cloud was asked for each Node: string to *atomic.Int64
}

// Configure adds the profile to the options of a cluster with a pod network. Call [Platform.Start] when the cluster is
// up. The programs of Kubernetes and bin/konnectivity must be in PATH.
func Configure(t *testing.T, profile Profile, o *devcluster.Options) *Platform {
	p := &Platform{Profile: profile, t: t, dir: o.Dir}
	flag := func(flags ...string) { o.APIServerFlags = append(o.APIServerFlags, flags...) }
	if p.VersionSuffix != "" {
		version, err := exec.Command("kube-apiserver", "--version").Output()
		p.must(err)
		flag("--version=" + strings.Fields(string(version))[1] + p.VersionSuffix)
	}
	if p.VerifyKubelets {
		flag("--kubelet-certificate-authority=" + p.pki("ca.crt"))
	}
	if p.Signer != "" {
		o.ControllerManagerFlags = append(o.ControllerManagerFlags, "--controllers=*,-csrsigning")
	}
	flag(p.egressFlags()...)
	flag(p.admissionFlags()...)
	flag(p.authorizationFlags()...)
	o.NAT, o.PodsInMachineSubnet = p.NAT, p.CNI == VPC
	return p
}

// Start starts the controllers and proxies of the platform. They end with the test.
func (p *Platform) Start(c *devcluster.Cluster, slot *testbed.Slot) {
	cfg, err := c.RESTConfig()
	p.must(err)
	p.cluster, p.slot, p.kube = c, slot, kubernetes.NewForConfigOrDie(cfg)
	p.t.Cleanup(p.background.Wait)
	if p.NodeLabel != "" {
		p.kubectl("", "label", "node", devcluster.OnPremNode, p.NodeLabel)
	}
	p.startEgress()
	p.startCloud()
	p.startSigner()
	p.startCNI()
	p.startUserRanges()
}

func (p *Platform) must(err error) {
	p.t.Helper()
	testbed.Must(p.t, err)
}

func (p *Platform) pki(file string) string { return filepath.Join(p.dir, "pki", file) }

// file writes a configuration file, and returns its path.
func (p *Platform) file(name, content string) string {
	path := filepath.Join(p.dir, name)
	p.must(os.WriteFile(path, []byte(content), 0o600))
	return path
}

func (p *Platform) kubectl(stdin string, args ...string) {
	p.t.Helper()
	testbed.MustKubectl(p.t, p.cluster, stdin, args...)
}

// repeat runs the passes of a controller. A pass ignores errors, because the next one tries again.
func (p *Platform) repeat(pass func(context.Context)) {
	p.background.Go(func() { wait.UntilWithContext(p.t.Context(), pass, period) })
}
