package testbed

import (
	"cmp"
	"context"
	"errors"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// Cluster is a running cluster.
type Cluster struct {
	*devcluster.Cluster
	Slot *Slot
	// Options are those of the start, with the values of the slot.
	Options devcluster.Options
	// REST and Kube have no rate limit.
	REST *rest.Config
	Kube *kubernetes.Clientset
	// Nomad is nil with [devcluster.Options.NoNomad].
	Nomad *api.Client
	// TB is nil if several tests share the cluster. The methods without an error need it, and end it if they fail.
	TB testing.TB

	watch sync.Once
	// readyAt maps the UID of a pod to the time.Time at which a watch has first shown it as Ready.
	readyAt sync.Map
}

// Up starts a cluster, which ends with the test.
func Up(tb testing.TB, o devcluster.Options) *Cluster {
	tb.Helper()
	return Reserve(tb).Up(tb, o)
}

// Up starts the cluster of a slot from [Reserve].
func (s *Slot) Up(tb testing.TB, o devcluster.Options) *Cluster {
	tb.Helper()
	c, err := s.Start(tb.Context(), o)
	Must(tb, err)
	c.TB = tb
	if _, measures := tb.(*testing.B); measures {
		c.printEngine()
	}
	return c
}

// Start installs the packages that a cluster needs, and starts those of its components that do not run. The slot sets
// Dir and PortBase. After an error, [Slot.Release] stops what has started.
func (s *Slot) Start(ctx context.Context, o devcluster.Options) (_ *Cluster, err error) {
	if cmp.Or(o.Dir, s.Dir()) != s.Dir() || cmp.Or(o.PortBase, s.PortBase) != s.PortBase {
		return nil, errors.New("a cluster must have the Dir and the PortBase of its slot")
	}
	o.Dir, o.PortBase, o.VMCacheDir = s.Dir(), s.PortBase, Cache
	o.BinDir, o.Timeout = cmp.Or(o.BinDir, Bin), cmp.Or(o.Timeout, Patient(90*time.Second))
	if err := devcluster.Prerequisites(ctx, o, true, os.Stdout); err != nil {
		return nil, err
	}
	c := &Cluster{Slot: s, Options: o}
	if c.Cluster, err = devcluster.Up(ctx, o); err != nil {
		return nil, err
	}
	if c.REST, err = c.RESTConfig(); err != nil {
		return nil, err
	}
	c.REST.QPS = -1
	if c.Kube, err = kubernetes.NewForConfig(c.REST); err != nil || o.NoNomad {
		return c, err
	}
	c.Nomad, err = c.NomadClient()
	return c, err
}

// Must ends the test if there is an error.
func (c *Cluster) Must(err error) {
	c.TB.Helper()
	Must(c.TB, err)
}

// Await polls a condition.
func (c *Cluster) Await(what string, done func() bool) {
	c.TB.Helper()
	Await(c.TB, 2*time.Minute, what, done)
}

// Kubectl is [MustKubectl] on this cluster.
func (c *Cluster) Kubectl(stdin string, args ...string) string {
	c.TB.Helper()
	return MustKubectl(c.TB, c.Cluster, stdin, args...)
}
