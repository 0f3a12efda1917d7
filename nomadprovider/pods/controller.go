package pods

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/logkeeper"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/policywarn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/traps"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/cleanup"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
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
	// KeepLogs is the result of [agents.KeepLogs]. Without it, logs go with their allocations.
	KeepLogs func(ctx context.Context, client string, r keptlogs.Request) (keptlogs.Answer, error)
	// Cluster is the ID of the Kubernetes cluster, which is part of each job's ID.
	Cluster  string
	Nodes    []Node
	Recorder record.EventRecorder
	Clock    clock.WithTicker
	Log      hclog.Logger
	// OrphanGuard is how long to wait before deleting jobs when many jobs have no pod.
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

	// The steps share these.
	pods    *podCache
	queue   *queue
	jobs    *jobs.Jobs
	status  *status.Writer
	marks   *perpod.Map[pass.Marks]
	agents  podagents.Agents
	sent    *podagents.Sent     // what the agents have got
	once    *podevents.Recorder // drops repeated events
	claims  *podclaims.Keeper
	objects *projection.Objects
	writer  *projection.Writer

	logs     *logkeeper.Keeper
	probes   *probeMetrics
	policies *policywarn.Controller
	// synced is true after the caches are complete.
	synced atomic.Bool

	// The steps. Each uses only those above it.
	observer  *observer
	deliverer *deliverer
	placer    *placer
	stopper   *stopper
	starter   *starter
	resizer   *resizer
	debugger  *debugger
	runner    *runner
	ender     *ender
	cleaner   *cleanup.Cleaner
}

// cleanUpTimeout limits a pass for a deleted pod. Its requests are small, and the next pass may reach another server.
const cleanUpTimeout = 15 * time.Second

// Run reconciles pods until ctx ends.
func (c *Controller) Run(ctx context.Context) {
	c.deliverer.runCtx = ctx
	defer c.claims.Mounts.Stop()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer c.deliverer.transfers.Wait()
	defer c.queue.ShutDown()
	defer c.logs.Stop()
	services := c.Caches.Core().V1().Services().Informer()
	_, _ = services.AddEventHandler(cache.ResourceEventHandlerFuncs{ // fails only if the informer has stopped
		AddFunc: c.serviceChanged, UpdateFunc: func(_, x any) { c.serviceChanged(x) }, DeleteFunc: c.serviceChanged,
	})
	c.Caches.Start(ctx.Done())
	synced := []cache.InformerSynced{services.HasSynced, c.Fleet.Synced}
	for _, inf := range c.pods.informers {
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
	c.queue.backlog.fill(uids)
	c.placer.countSeats(uids)
	c.synced.Store(true)
	c.Log.Info("caches synced", "pods", c.pods.count(), "jobs", len(uids))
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
		c.queue.Add(uid)
	}
	wg.Go(func() { c.Fleet.CountRecoveries(ctx, c.RequeueWaiting) })
	if c.Room != nil {
		wg.Go(func() { c.Room.Run(ctx, c.placer) })
	}
	wg.Go(func() { c.loadLedger(ctx) })
	wg.Go(func() { c.cleaner.WatchLeftovers(ctx) })
	wg.Go(func() { c.policies.Run(ctx) })
	wg.Go(func() { c.logs.Run(ctx) })
	wg.Go(func() {
		c.starter.policies.run(ctx, func(err error) { c.Log.Warn("reading network policies failed, retrying", "error", err) })
	})
	warner := &traps.Warner{
		Finder: traps.Finder{
			Kube: c.Kube, Ours: func(node string) bool { return c.pods.nodes[node] != nil },
			HostAccess: c.pods.hostAccess, Config: c.Config,
		},
		Pods: c.pods.informers, Caches: c.Caches, Recorder: c.Recorder, Log: c.Log,
	}
	wg.Go(func() { warner.Run(ctx) })
	if err := c.cleaner.FindLeftoverVariables(ctx); err != nil {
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
		passCtx, cancel := context.WithTimeout(ctx, pass.Timeout)
		requeueAfter, err := c.reconcile(passCtx, uid)
		cancel()
		c.queue.backlog.passed(uid)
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

// logProgress logs the progress until the backlog is empty or ctx ends.
func (c *Controller) logProgress(ctx context.Context) {
	begin, logged := time.Now(), 0
	for seconds := 1; timeutil.Sleep(ctx, time.Second); seconds++ {
		switch listed, left := c.Progress(); {
		case listed && left == 0:
			c.Log.Info("caught up", "after", time.Since(begin).Round(time.Second))
			return
		case listed && left != logged:
			c.Log.Info("catching up", "pods_left", left)
			logged = left
		case !listed && seconds%10 == 0:
			c.Log.Info("listing pods and jobs", "pods", c.pods.count(), "jobs", len(c.jobs.UIDs()), "error", c.jobs.Err())
		}
	}
}
