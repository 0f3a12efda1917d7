package controller

import (
	"context"
	"sync/atomic"
	"time"

	consulapi "github.com/hashicorp/consul/api"
	"github.com/hashicorp/go-hclog"
	nomadapi "github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	discoveryinformers "k8s.io/client-go/informers/discovery/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	discoverylisters "k8s.io/client-go/listers/discovery/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/election"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/internal/nomadwatch"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/removal"
)

// Controller is the controller process. Set the fields, then call Run once.
type Controller struct {
	Config *Config
	// Consul is nil if the records are in Kubernetes.
	Consul *consulapi.Client
	// Nomad may be nil. In that case, the controller never deletes the records of Nomad clients, and imports
	// nothing from Nomad.
	Nomad   *nomadapi.Client
	Kube    kubernetes.Interface
	Version string
	Log     hclog.Logger

	metrics *metrics
	// ready is the result of /readyz. The leader is ready when its caches are synced. Any other process is ready when
	// it has seen a leader.
	ready atomic.Bool
}

// Run waits for leadership, and then runs the node cleanup and the export and import of services. It returns when
// ctx ends, or after an error that a retry cannot fix.
func (c *Controller) Run(ctx context.Context) error {
	c.metrics = newMetrics()
	if err := c.serveHTTP(ctx); err != nil {
		return err
	}
	le := c.Config.LeaderElection
	c.Log.Info("starting", "version", c.Version, "fabric", c.Config.Fabric, "lease", le.Namespace+"/"+le.Name)
	e := election.Election{
		Kube: c.Kube, Log: c.Log, Config: le,
		OnOtherLeader: func(string) { c.ready.Store(true) },
	}
	return e.Run(ctx, c.lead)
}

// lead runs the tasks while this process is the leader. Each call starts with empty caches and new tasks.
func (c *Controller) lead(ctx context.Context) error {
	c.ready.Store(false)
	defer c.ready.Store(false)
	c.metrics.leads.Set(1)
	defer c.metrics.leads.Set(0)
	events := record.NewBroadcaster(record.WithContext(ctx))
	defer events.Shutdown()
	events.StartRecordingToSink(&typedcorev1.EventSinkImpl{Interface: c.Kube.CoreV1().Events("")})
	recorder := events.NewRecorder(scheme.Scheme, corev1.EventSource{Component: "netbridge"})

	factory := informers.NewSharedInformerFactoryWithOptions(c.Kube, 0, informers.WithTransform(removeUnused))
	defer factory.Shutdown()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // runs before Shutdown, which waits for the informers
	tasks, err := c.tasks(factory, recorder)
	if err != nil {
		return err
	}
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	if ctx.Err() != nil {
		return nil // lost leadership before the caches were synced
	}
	c.ready.Store(true)
	g, ctx := errgroup.WithContext(ctx)
	for _, run := range tasks {
		g.Go(func() error { run(ctx); return nil })
	}
	return g.Wait()
}

// removeUnused clears large fields that the controller never reads. This saves memory in the informers' caches.
func removeUnused(obj any) (any, error) {
	if o, ok := obj.(metav1.Object); ok {
		o.SetManagedFields(nil)
	}
	if n, ok := obj.(*corev1.Node); ok {
		n.Status = corev1.NodeStatus{}
	}
	return obj, nil
}

// serviceSync has the fields that exporter and importer share.
type serviceSync struct {
	consul *consulapi.Client
	fabric string
	// The caches of these listers must be synced before the exporter or importer runs.
	services       corelisters.ServiceLister
	namespaces     corelisters.NamespaceLister
	endpointSlices discoverylisters.EndpointSliceLister
	problems       *problemRecorder
	metrics        *metrics
	log            hclog.Logger
	// trigger starts a reconcile pass. It fires after a change in Kubernetes or Consul.
	trigger trigger
}

// tasks returns the main loops of the controller. It omits the disabled ones.
func (c *Controller) tasks(factory informers.SharedInformerFactory,
	recorder record.EventRecorder) ([]func(context.Context), error) {
	var tasks []func(context.Context)
	reg := registry.New(c.Consul, c.Config.Fabric)
	if k := c.Config.Kubernetes; k.HasRecords() {
		reg = registry.InKubernetes(c.Kube, k.RecordsNamespace, c.Config.Fabric)
	}
	hold := c.Config.Hold.Duration
	publisher := &podPublisher{registry: reg, kube: c.Kube, metrics: c.metrics, log: c.Log.Named(taskPods)}
	vms := &vmAssigner{
		registry: reg, kube: c.Kube, perNamespace: ptr.Deref(c.Config.VMAddressesPerNamespace, 0), recorder: recorder,
		metrics: c.metrics, log: c.Log.Named(taskVMs),
	}
	if c.Config.Kubernetes.HasRecords() {
		vms.nomad = c.Nomad
	}
	tasks = append(tasks, publisher.run, vms.run)
	if !c.Config.Collect.Disabled {
		collector := &collector{
			registry: reg, nomad: c.Nomad, nodes: factory.Core().V1().Nodes().Lister(),
			after: c.Config.Collect.After.Duration, interval: c.Config.Collect.Interval.Duration,
			guard: removal.Guard[fabric.ID]{Hold: hold}, metrics: c.metrics, log: c.Log.Named(taskCollect),
		}
		tasks = append(tasks, collector.run)
	}
	newServiceSync := func(task, eventReason string) (serviceSync, error) {
		services, namespaces := factory.Core().V1().Services(), factory.Core().V1().Namespaces()
		endpointSlices := factory.Discovery().V1().EndpointSlices()
		s := serviceSync{
			consul: c.Consul, fabric: c.Config.Fabric,
			services: services.Lister(), namespaces: namespaces.Lister(), endpointSlices: endpointSlices.Lister(),
			problems: &problemRecorder{recorder: recorder, reason: eventReason},
			metrics:  c.metrics, log: c.Log.Named(task), trigger: newTrigger(),
		}
		return s, s.trigger.watch(services.Informer(), namespaces.Informer(), endpointSlices.Informer())
	}
	exported := func() (map[string]bool, bool) { return nil, true }
	if c.Config.Kubernetes.HasRecords() {
		refuse, err := c.refuseExports(factory, recorder)
		if err != nil {
			return nil, err
		}
		tasks = append(tasks, refuse)
		// Only the exporter needs the other EndpointSlices. The factory keeps the first informer of a type.
		factory.InformerFor(&discoveryv1.EndpointSlice{}, importedSlicesInformer)
	} else if !c.Config.Export.Disabled {
		s, err := newServiceSync(taskExport, "ConsulExport")
		if err != nil {
			return nil, err
		}
		e := &exporter{
			serviceSync: s, node: c.Config.Export.Node, allowed: c.Config.Export.Names, guard: removal.Guard[string]{Hold: hold},
		}
		tasks, exported = append(tasks, e.run), e.names
	}
	if !c.Config.Import.Disabled {
		s, err := newServiceSync(taskImport, "ConsulImport")
		if err != nil {
			return nil, err
		}
		i := &importer{
			serviceSync: s, kube: c.Kube, exported: exported, checkIntact: reg.CheckIntact,
			guard:  removal.Guard[string]{Hold: hold},
			grants: c.Config.NomadImports, nomadProblems: &problemRecorder{recorder: recorder, reason: "NomadImport"},
		}
		if c.Nomad != nil {
			i.nomad = nomadwatch.New(c.Nomad, nomadInterval, s.log, s.trigger.fire)
		}
		tasks = append(tasks, i.run)
	}
	return tasks, nil
}

func importedSlicesInformer(kube kubernetes.Interface, resync time.Duration) cache.SharedIndexInformer {
	return discoveryinformers.NewFilteredEndpointSliceInformer(kube, metav1.NamespaceAll, resync, cache.Indexers{},
		func(o *metav1.ListOptions) { o.LabelSelector = importedSlices.String() })
}
