// Package burst tests and measures bursting on a local cluster with a real kubelet, Nomad and the pod network.
//
// The real node ("home") offers 2 CPUs. The tests fill it with requests, not with load. They run one at a time.
package burst

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const (
	home    = devcluster.OnPremNode
	virtual = devcluster.VirtualNode
	root    = "../.."

	// The delays in the default configuration of the tests.
	after  = 2 * time.Second
	settle = 3 * time.Second
)

var (
	strict = flag.Bool("strict", false, "fail when a benchmark misses its goal")
	// Only make test-platforms sets it, because the other tests need neither gVisor nor the image of a VM.
	sandboxes = flag.Bool("sandboxes", false, "let the cluster run pods in gVisor, and the demo VM")

	cluster *devcluster.Cluster
	kube    *kubernetes.Clientset
	nomad   *api.Client
	report  *figures.Report
	binDir  = testbed.Bin

	// podCache and eventCache are watched. changed receives a value after each change of them.
	podCache   corelisters.PodLister
	eventCache corelisters.EventLister
	changed    = make(chan struct{}, 1)
)

func TestMain(m *testing.M) {
	need.MachineForMain()
	flag.Parse()
	if err := run(m); err != nil {
		fmt.Fprintln(os.Stderr, "burst:", err)
		os.Exit(1)
	}
}

func run(m *testing.M) (err error) {
	slot, err := testbed.Lease("burst")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, slot.Release(err != nil)) }()
	// The context ends first, because the API server waits for open watches when it stops.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	c, err := slot.Start(ctx, devcluster.Options{
		PodNetwork: true, Burst: true, MockRuntime: true, Sandbox: *sandboxes, VMImage: *sandboxes, Configure: defaults,
	})
	if err != nil {
		return err
	}
	cluster, kube, nomad = c.Cluster, c.Kube, c.Nomad
	if err := errors.Join(cluster.AllowNodes(ctx, laterNode), watchPods(ctx)); err != nil {
		return err
	}
	report = figures.New(*strict)
	if m.Run() != 0 {
		return errors.New("the tests have failed")
	}
	if len(report.Rows) == 0 {
		return nil
	}
	return report.Write(root + "/.dev/bench-burst.json")
}

func defaults(c *config.Config) {
	// Without a Lease, a new process takes over at once, and two processes can be leaders.
	c.LeaderElection.Disabled = true
	b := c.VirtualNodes[0].Burst
	b.After.Duration, b.Home.Settle.Duration = after, settle
}

func watchPods(ctx context.Context) error {
	factory := informers.NewSharedInformerFactory(kube, 0)
	core := factory.Core().V1()
	podCache, eventCache = core.Pods().Lister(), core.Events().Lister()
	notify := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	for _, inf := range []cache.SharedIndexInformer{core.Pods().Informer(), core.Events().Informer()} {
		_, err := inf.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc: notify, DeleteFunc: notify, UpdateFunc: func(_, x any) { notify(x) },
		})
		if err != nil {
			return err
		}
	}
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	return nil
}
