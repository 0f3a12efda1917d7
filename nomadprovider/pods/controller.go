package pods

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/policywarn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/traps"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Node is a virtual node.
type Node interface {
	Name() string
	// Profile returns the node's current properties, which [translate.Job] needs.
	Profile() translate.NodeProfile
	// HostIP returns the address of a Nomad client, or empty if it is not known.
	HostIP(nomadNodeID string) string
	// HostVolume returns the paths of a host volume on the node's Nomad clients. The implementation must call
	// [Controller.RequeueWaiting] when the paths change.
	HostVolume(name string) (paths []string)
}

// Agents sends requests to the agents on the Nomad clients. It is implemented by [agents.Agents].
type Agents interface {
	Log(ctx context.Context, client string, r agentapi.LogRequest) (io.ReadCloser, error)
	WriteVolumes(ctx context.Context, p agents.Pod, list []byte) error
	Runs(client string, containers []string) (runs map[string]agentapi.Run, known bool)
	Done(ctx context.Context, client, container string) error
	Stop(ctx context.Context, p agents.Pod, by time.Time) error
	SetDeadline(ctx context.Context, p agents.Pod, deadline podtime.Deadline) error
	Errors(ctx context.Context, client, vm string) (string, error)
	KillVM(ctx context.Context, client, vm string) error
}

// Options configures a [Controller]. APIServer, Caches, Config, Fleet, Ledger, Room and the functions are optional.
type Options struct {
	Kube   kubernetes.Interface
	AsNode connect.NodeClients
	// Caches has the watches that all controllers share.
	Caches *caches.Caches
	// APIServer is the version of the API server. The default is the newest.
	APIServer *version.Version
	Nomad     *api.Client
	Agents    Agents
	// Config keeps the warnings about unbound pods to those of this site.
	Config *config.Config
	// Fleet knows the state of the Nomad clients. Without it, the controller ignores lost, drained and full clients.
	Fleet *fleet.Fleet
	// Ledger gets the reservations of claims. It must be empty.
	Ledger *reservation.Ledger
	// Room moves and preempts pods that do not fit, and keeps room for others. The controller runs it. It needs Refused.
	Room *room.Room
	// Disks is [agents.Agents.Disks]. Without it, the controller ignores full disks.
	Disks func(ctx context.Context, client string, containers bool) (agentapi.Disks, error)
	// Cluster is the ID of the Kubernetes cluster, which is part of each job's ID.
	Cluster  string
	Nodes    []Node
	Recorder record.EventRecorder
	Clock    clock.WithTicker
	Log      hclog.Logger
	// OrphanGuard is how long to wait before deleting jobs when many jobs have no pod; see orphans.go.
	OrphanGuard time.Duration
	// Workers is the number of pods that are reconciled at the same time. One namespace gets four fifths of them.
	Workers int
	// Refused, if set, is called with the name of a client's Node before a pod moves away from it.
	Refused func(node string)
	// WentBack, if set, is called when Nomad's jobs have gone back in time. The controller should then be replaced.
	WentBack func()
}

// Controller reconciles the pods of the virtual nodes.
type Controller struct {
	Options
	steps
	agents podagents.Agents
	claims *podclaims.Keeper
	// once drops repeated events.
	once *podevents.Recorder
	// sent has what the agents have got.
	sent       podagents.Sent
	queue      workqueue.TypedRateLimitingInterface[types.UID]
	jobs       *jobs.Jobs
	status     *status.Writer
	objects    *projection.Objects
	writer     *projection.Writer
	probes     *probeMetrics
	informers  []cache.SharedIndexInformer
	namespaces []string // the Nomad namespaces of the virtual nodes
	services   corelisters.ServiceLister
	policies   *policywarn.Controller
	nodes      map[string]Node
	// informerOf has the informers by the name of their Node. homes remembers the informer of each pod, by UID.
	informerOf map[string]cache.SharedIndexInformer
	homes      sync.Map
	// encoding limits the bytes of large file lists that exist at the same time.
	encoding *share.Semaphore
	// evaluating limits the rate of [Controller.evaluateAgain].
	evaluating *evaluationLimiter
	// synced is true after the caches are complete.
	synced  atomic.Bool
	backlog backlog
	// runCtx is the context of Run. It is for work that outlasts a reconcile pass: watching a pod's ConfigMaps, Secrets
	// and claims, and sending the files of a VM.
	runCtx context.Context
	// transfers are the running transfers of VM files.
	transfers sync.WaitGroup

	mu    sync.Mutex
	guard orphanGuard
	// waiting has the pods that wait for a claim, or for a Nomad client with their host volume or with room.
	waiting map[types.UID]struct{}
}

// passTimeout limits one reconcile pass for a pod. Without it, a pass would block its worker when Nomad stops
// answering, until the kernel closes the connection.
const passTimeout = time.Minute

// cleanUpTimeout limits a pass for a deleted pod. Its requests are small, and the next pass may reach another server.
const cleanUpTimeout = 15 * time.Second

// New returns a Controller. Its work starts with [Controller.Run].
func New(o Options) *Controller {
	if o.Fleet == nil {
		o.Fleet = fleet.New(nil, func(string) bool { return false }, o.Clock)
	}
	if o.Caches == nil {
		o.Caches = caches.New(o.Kube)
	}
	c := &Controller{
		Options:  o,
		once:     podevents.New(o.Recorder),
		agents:   podagents.Complete(o.Agents),
		encoding: share.NewSemaphore(mostEncoded*3/2, mostEncoded),
		nodes:    map[string]Node{},
		waiting:  map[types.UID]struct{}{},
	}
	c.evaluating = newEvaluationLimiter()
	c.Ledger = cmp.Or(o.Ledger, &reservation.Ledger{})
	c.Ledger.Changed = c.RequeueWaiting
	c.queue = c.newQueue()
	c.informerOf = map[string]cache.SharedIndexInformer{}
	var indexers []cache.Indexer
	for _, n := range o.Nodes {
		c.nodes[n.Name()] = n
		status.InitMetrics(c.virtualNode(n.Name()))
		if ns := n.Profile().Namespace; !slices.Contains(c.namespaces, ns) {
			c.namespaces = append(c.namespaces, ns)
		}
		inf := c.podInformer(n.Name())
		c.informerOf[n.Name()] = inf
		c.informers, indexers = append(c.informers, inf), append(indexers, inf.GetIndexer())
	}
	jobCache := allocs.New(o.Nomad, c.namespaces, o.Cluster, c.enqueue, o.Log.Named("allocs"))
	jobCache.WentBack = o.WentBack
	c.jobs = jobs.New(jobCache, o.Nomad, o.Cluster, o.Fleet, o.Log, func(uid types.UID, e allocs.Entry) bool {
		return c.claims.AnchorsClient(uid, e)
	})
	c.status = &status.Writer{
		AsNode: o.AsNode, APIServer: o.APIServer, Cluster: o.Cluster, Clock: o.Clock, Recorder: o.Recorder, Once: c.once,
		NomadAddress: o.Nomad.Address(), Pod: c.pod, VirtualNode: c.virtualNode,
	}
	c.objects = projection.NewObjects(o.Kube, o.AsNode, c.objectsChanged)
	c.claims = c.newKeeper()
	c.Ledger.Foreign, c.Ledger.Exists = c.claims.Foreign, func(uid types.UID) bool { return c.pod(uid) != nil }
	c.writer = projection.NewWriter(c.objects, o.Clock)
	c.probes = newProbeMetrics(o.Nodes)
	c.services = c.Caches.Core().V1().Services().Lister()
	c.policies = policywarn.New(policywarn.Options{
		Kube: o.Kube, Factory: c.Caches, Pods: indexers, Pod: c.pod, Clock: o.Clock, Log: o.Log,
		Enforced: func(pod *corev1.Pod) bool { return c.profile(pod).NetworkPolicies },
	})
	return c
}

func (c *Controller) enqueue(uid types.UID) { c.queue.Add(uid) }

// objectsChanged handles a change to a pod's metadata or to an object that the pod refers to.
func (c *Controller) objectsChanged(uid types.UID) {
	c.markDirty(uid)
	c.enqueue(uid)
}

// Run reconciles pods until ctx ends.
func (c *Controller) Run(ctx context.Context) {
	c.runCtx = ctx
	defer c.claims.Mounts.Stop()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer c.transfers.Wait()
	defer c.queue.ShutDown()
	services := c.Caches.Core().V1().Services().Informer()
	_, _ = services.AddEventHandler(cache.ResourceEventHandlerFuncs{ // fails only if the informer has stopped
		AddFunc: c.serviceChanged, UpdateFunc: func(_, x any) { c.serviceChanged(x) }, DeleteFunc: c.serviceChanged,
	})
	c.Caches.Start(ctx.Done())
	synced := []cache.InformerSynced{services.HasSynced, c.Fleet.Synced}
	for _, inf := range c.informers {
		wg.Go(func() { inf.RunWithContext(ctx) })
		synced = append(synced, inf.HasSynced)
	}
	wg.Go(func() { c.jobs.Run(ctx) })
	wg.Go(func() { c.logProgress(ctx) })
	// Wait for the caches. With incomplete caches, a reconcile pass would register a job twice, or stop the job of an
	// existing pod.
	if !cache.WaitForCacheSync(ctx.Done(), synced...) || c.jobs.WaitForSync(ctx) != nil {
		return
	}
	uids := c.jobs.UIDs()
	c.backlog.fill(uids)
	c.countSeats(uids)
	c.synced.Store(true)
	c.Log.Info("caches synced", "pods", c.podCount(), "jobs", len(uids))
	var watched sync.Map // the IDs of the clients whose disk is watched
	wg.Go(func() {
		c.Fleet.Watch(ctx, func(client string) {
			c.clientChanged(client)
			if _, known := watched.LoadOrStore(client, true); !known && c.Disks != nil {
				wg.Go(func() { c.newDiskWatch(client).Run(ctx); watched.Delete(client) })
			}
		})
	})
	for _, uid := range uids {
		c.enqueue(uid)
	}
	wg.Go(func() { c.Fleet.CountRecoveries(ctx, c.RequeueWaiting) })
	if c.Room != nil {
		wg.Go(func() { c.Room.Run(ctx, sharing{c}) })
	}
	wg.Go(func() { c.loadLedger(ctx) })
	wg.Go(func() { c.watchLeftovers(ctx) })
	wg.Go(func() { c.policies.Run(ctx) })
	warner := &traps.Warner{
		Finder: traps.Finder{
			Kube: c.Kube, Ours: func(node string) bool { return c.nodes[node] != nil }, HostAccess: c.hostAccess,
			Config: c.Config,
		},
		Pods: c.informers, Caches: c.Caches, Recorder: c.Recorder, Log: c.Log,
	}
	wg.Go(func() { warner.Run(ctx) })
	if err := c.findLeftoverVariables(ctx); err != nil {
		c.Log.Warn("listing Variables of deleted pods failed", "error", err)
	}
	for range c.Workers {
		wg.Go(func() { c.work(ctx) })
	}
	<-ctx.Done()
}

func (c *Controller) work(ctx context.Context) {
	for {
		uid, quit := c.queue.Get()
		if quit {
			return
		}
		passCtx, cancel := context.WithTimeout(ctx, passTimeout)
		requeueAfter, err := c.reconcile(passCtx, uid)
		cancel()
		c.backlog.passed(uid)
		c.queue.Done(uid)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			c.Log.Warn("reconcile failed, retrying", "pod", uid, "error", err)
			metrics.ReconcileErrors.Inc()
			c.queue.AddRateLimited(uid)
		default:
			c.queue.Forget(uid)
		}
		if requeueAfter > 0 {
			c.queue.AddAfter(uid, requeueAfter)
		}
	}
}

// Find returns a pod of a node with its latest status. The returned allocation is nil until Nomad places the pod.
func (c *Controller) Find(node, namespace, name string) (*corev1.Pod, *api.Allocation, error) {
	var x any
	if inf := c.informerOf[node]; inf != nil {
		x, _, _ = inf.GetStore().GetByKey(namespace + "/" + name) // a cache does not fail
	}
	cached, ok := x.(*corev1.Pod)
	if !ok || cached.Spec.NodeName != node {
		return nil, nil, fmt.Errorf("pod %s/%s is not on node %s", namespace, name, node)
	}
	pod := *cached
	pod.Status = *cmp.Or(c.status.Latest(pod.UID), &pod.Status)
	entry, _ := c.jobs.Get(pod.UID)
	return &pod, pass.PodAlloc(&pod, entry), nil
}

// Pods returns the pods of a node.
func (c *Controller) Pods(node string) []*corev1.Pod {
	var out []*corev1.Pod
	if inf := c.informerOf[node]; inf != nil {
		for _, x := range inf.GetStore().List() {
			if pod := x.(*corev1.Pod); pod.Spec.NodeName == node {
				out = append(out, pod)
			}
		}
	}
	return out
}

// hostAccess is [traps.Finder.HostAccess].
func (c *Controller) hostAccess(node string) (list []translate.HostAccess) {
	for name, n := range c.nodes {
		if node == "" || node == name {
			list = append(list, n.Profile().HostAccess)
		}
	}
	return list
}
