package pods

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/diskwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/logkeeper"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podmac"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/policywarn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/cleanup"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// New returns a Controller. Its work starts with [Controller.Run].
func New(o Options) *Controller {
	if o.Fleet == nil {
		o.Fleet = fleet.New(nil, func(string) bool { return false }, o.Clock)
	}
	if o.Caches == nil {
		o.Caches = caches.New(o.Kube)
	}
	o.Ledger = cmp.Or(o.Ledger, &reservation.Ledger{})
	c := &Controller{
		Options: o, marks: &perpod.Map[pass.Marks]{}, agents: podagents.Complete(o.Agents), sent: &podagents.Sent{},
		once: podevents.New(o.Recorder), probes: newProbeMetrics(o.Nodes),
	}
	addShared(c)
	addSteps(c)
	c.logs = newLogKeeper(c)
	return c
}

// addShared gives a new controller its caches, its queue, and what writes to Kubernetes and Nomad.
func addShared(c *Controller) {
	c.pods = newPodCache(c.Kube, c.Nodes, c.Fleet, cache.ResourceEventHandlerFuncs{
		AddFunc:    func(x any) { c.podAdded(x.(*corev1.Pod)) },
		UpdateFunc: func(old, x any) { c.podUpdated(old.(*corev1.Pod), x.(*corev1.Pod)) },
		DeleteFunc: c.podDeleted,
	})
	jobOf := func(uid types.UID) allocs.Job { entry, _ := c.jobs.Get(uid); return entry.Job }
	c.queue = newQueue(c.pods, jobOf, c.Clock, c.Workers)
	jobCache := allocs.New(c.Nomad, c.pods.namespaces, c.Cluster, c.queue.Add, c.Log.Named("allocs"))
	jobCache.WentBack = c.WentBack
	c.jobs = jobs.New(jobCache, c.Nomad, c.Cluster, c.Fleet, c.Log, func(uid types.UID, e allocs.Entry) bool {
		return c.claims.AnchorsClient(uid, e)
	})
	c.status = &status.Writer{
		AsNode: c.AsNode, APIServer: c.APIServer, Cluster: c.Cluster, NomadAddress: c.Nomad.Address(), Clock: c.Clock,
		Recorder: c.Recorder, Once: c.once, Pod: c.pods.get, VirtualNode: c.pods.virtualNode,
	}
	c.objects = projection.NewObjects(c.Kube, c.AsNode, c.objectsChanged)
	c.writer = projection.NewWriter(c.objects, c.Clock)
	c.claims = c.newKeeper()
	c.Ledger.Changed, c.Ledger.Foreign = c.RequeueWaiting, c.claims.Foreign
	c.Ledger.Exists = func(uid types.UID) bool { return c.pods.get(uid) != nil }
	var indexers []cache.Indexer
	for i, n := range c.Nodes {
		status.InitMetrics(c.pods.virtualNode(n.Name()))
		indexers = append(indexers, c.pods.informers[i].GetIndexer())
	}
	c.policies = policywarn.New(policywarn.Options{
		Kube: c.Kube, Factory: c.Caches, Pods: indexers, Pod: c.pods.get, Clock: c.Clock, Log: c.Log,
		Enforced: func(pod *corev1.Pod) bool { return c.pods.profile(pod).NetworkPolicies },
	})
}

// addSteps gives each step what it uses.
func addSteps(c *Controller) {
	c.observer = &observer{
		fleet: c.Fleet, clock: c.Clock, cluster: c.Cluster, ledger: c.Ledger, jobs: c.jobs, pods: c.pods,
		marks: c.marks, agents: c.agents,
	}
	c.deliverer = &deliverer{
		clock: c.Clock, log: c.Log, recorder: c.Recorder, cluster: c.Cluster, jobs: c.jobs, status: c.status,
		pods: c.pods, queue: c.queue, marks: c.marks, observer: c.observer, agents: c.agents, sent: c.sent,
		claims: c.claims, objects: c.objects, writer: c.writer, once: c.once,
		services: c.Caches.Core().V1().Services().Lister(), encoding: share.NewSemaphore(mostEncoded*3/2, mostEncoded),
	}
	c.placer = &placer{
		fleet: c.Fleet, clock: c.Clock, recorder: c.Recorder, room: c.Room, refused: c.Refused, jobs: c.jobs,
		status: c.status, pods: c.pods, queue: c.queue, marks: c.marks, observer: c.observer, objects: c.objects,
		once: c.once, deliverer: c.deliverer, evaluating: newEvaluationLimiter(),
	}
	c.stopper = &stopper{
		fleet: c.Fleet, clock: c.Clock, log: c.Log, jobs: c.jobs, observer: c.observer, agents: c.agents,
		sent: c.sent, claims: c.claims, once: c.once, placer: c.placer,
	}
	c.starter = &starter{
		fleet: c.Fleet, clock: c.Clock, recorder: c.Recorder, cluster: c.Cluster, ledger: c.Ledger, kube: c.Kube,
		jobs: c.jobs, status: c.status, pods: c.pods, queue: c.queue, marks: c.marks, claims: c.claims,
		objects: c.objects, writer: c.writer, once: c.once, deliverer: c.deliverer, placer: c.placer,
		macs:     podmac.New(c.Kube, c.Caches, cmp.Or(c.Config, &config.Config{}).Site, c.RequeueWaiting),
		policies: newPolicyGuard(c),
	}
	c.resizer = &resizer{
		fleet: c.Fleet, cluster: c.Cluster, jobs: c.jobs, queue: c.queue, marks: c.marks, deliverer: c.deliverer,
	}
	c.debugger = &debugger{
		clock: c.Clock, recorder: c.Recorder, cluster: c.Cluster, jobs: c.jobs, status: c.status,
		observer: c.observer, agents: c.agents, writer: c.writer, deliverer: c.deliverer, placer: c.placer,
		stopper: c.stopper,
	}
	c.runner = &runner{
		clock: c.Clock, ledger: c.Ledger, kube: c.Kube, asNode: c.AsNode, jobs: c.jobs, status: c.status,
		queue: c.queue, marks: c.marks, observer: c.observer, claims: c.claims, objects: c.objects, once: c.once,
		deliverer: c.deliverer, placer: c.placer, stopper: c.stopper, resizer: c.resizer,
	}
	c.ender = &ender{
		fleet: c.Fleet, clock: c.Clock, log: c.Log, recorder: c.Recorder, cluster: c.Cluster, jobs: c.jobs,
		status: c.status, marks: c.marks, observer: c.observer, agents: c.agents, sent: c.sent, claims: c.claims,
		objects: c.objects, once: c.once, stopper: c.stopper,
	}
	c.cleaner = &cleanup.Cleaner{
		Cluster: c.Cluster, Namespaces: c.pods.namespaces, OrphanGuard: c.OrphanGuard, Clock: c.Clock, Log: c.Log,
		Kube: c.Kube, Jobs: c.jobs, Fleet: c.Fleet, Ledger: c.Ledger, Queue: c.queue, Pod: c.pods.get,
		ReleaseObjects: c.objects.Release, Unmounted: c.claims.Mounts.Unmounted, HoldRoom: c.placer.holdRoom,
		WithConfirmedEnds: c.observer.withConfirmedEnds, EndMissed: c.observer.endMissed,
		AgentSawStart: c.observer.agentSawStart, PodRuns: c.agents.PodRuns,
		EndForced: c.stopper.endForced, KillForced: c.stopper.killForced,
	}
}

func newLogKeeper(c *Controller) *logkeeper.Keeper {
	send := c.KeepLogs
	if send == nil {
		send = func(context.Context, string, keptlogs.Request) (keptlogs.Answer, error) {
			return keptlogs.Answer{}, errors.ErrUnsupported
		}
	}
	return logkeeper.New(logkeeper.Options{
		Cluster: c.Cluster, Kube: c.Kube, Log: c.Log, Send: send, Connected: c.Fleet.AgentConnected,
		InUse: func(uid types.UID) bool {
			entry, registered := c.jobs.Get(uid)
			return registered || len(entry.Ephemeral) > 0 || c.pods.get(uid) != nil
		},
		Guarding: func() bool { return c.cleaner.GuardOrphans() > 0 },
		Collect: func(ctx context.Context, client, allocation string) {
			// Nomad finds the namespace by the ID.
			c.jobs.Collect(ctx, allocs.Job{}, &api.Allocation{ID: allocation, NodeID: client})
		},
	})
}

// The following connects the controller to package podclaims.

func (c *Controller) newKeeper() *podclaims.Keeper {
	return &podclaims.Keeper{
		Cluster: c.Cluster, Kube: c.Kube, Nomad: c.Nomad, Ledger: c.Ledger, Fleet: c.Fleet, Agents: c.agents,
		Events: c.once, Log: c.Log, Claims: c.objects.Claims, Enqueue: c.queue.Add, Await: c.queue.waitForClients,
		Namespaces: c.pods.namespaces, Clock: c.Clock, Pod: c.pods.get,
		Entry: func(uid types.UID) allocs.Entry {
			entry, _ := c.jobs.Get(uid)
			return c.observer.withConfirmedEnds(entry)
		},
		Admitted: func(pod *corev1.Pod) (*corev1.Pod, bool) {
			entry, _ := c.jobs.Get(pod.UID)
			admitted := c.observer.admitted(pod, entry.Job)
			return admitted.Pod(pod), admitted.Sandbox || admitted.VMPod
		},
		Watch:  func(pod *corev1.Pod) bool { return c.deliverer.watch(pod) },
		Mounts: &podclaims.Mounts{Fleet: c.Fleet, Agents: c.agents, Sent: c.sent, Enqueue: c.queue.Add},
	}
}

func forClaims(p *pass.Pass) podclaims.Pod {
	return podclaims.Pod{
		Pod: p.Pod, VM: p.Driver == translate.DriverQemu, Profile: &p.Profile, Entry: p.Entry, Alloc: p.Alloc,
		MayHaveRun: p.MayHaveRun(), Address: p.Admitted.Address, Fixed: p.Admitted.Annotations,
	}
}

// loadLedger tells the Keeper about the jobs from before this leader.
func (c *Controller) loadLedger(ctx context.Context) {
	c.claims.Load(ctx, podclaims.Existing{
		UIDs: c.jobs.UIDs, Admit: c.observer.loadRecord, Lost: c.observer.lostPods, Address: c.observer.keptAddress,
		IsVM: func(pod *corev1.Pod) bool { return c.observer.driver(pod) == translate.DriverQemu },
	})
}

// awaitsLedger reports whether the pass of a pod must wait for [Controller.loadLedger], which then requeues the pod.
func (c *Controller) awaitsLedger(uid types.UID, pod *corev1.Pod) bool {
	if c.Ledger.Complete() || pod != nil && !reservation.HasClaims(pod) {
		return false
	}
	c.queue.waitForClients(uid)
	if c.Ledger.Complete() {
		return false
	}
	c.queue.backlog.keep(uid)
	return true
}

// The following connects the controller to package diskwatch. A pod that it chooses ends like one that exceeds a limit.

func (c *Controller) newDiskWatch(client string) *diskwatch.Watch {
	return &diskwatch.Watch{
		Client: client, Fleet: c.Fleet, Agents: c.agents, Disks: c.Disks, Clock: c.Clock, Log: c.Log,
		Recorder: c.Recorder, Nodes: func() []string { return c.pods.nodesOf(client) },
		Pods: func() []diskwatch.Pod { return c.podsOn(client) },
		HasNode: func() bool {
			return slices.ContainsFunc(c.pods.inOrder, func(n Node) bool { return c.pods.represents(n, client) })
		},
		Free: c.jobs.FreeDisk, Relieved: c.RequeueWaiting,
		Evict: func(uid types.UID, message string) {
			c.marks.Update(uid, func(m *pass.Marks) { m.Shortage = message })
			c.queue.Add(uid)
		},
		Evicted: func(pod *corev1.Pod) bool {
			m := c.marks.Get(pod.UID)
			return pod.Status.Reason == pass.ReasonEvicted || m.Shortage != "" || m.Disruption.Reason == pass.ReasonEvicted
		},
	}
}

// podsOn returns the pods that have an allocation on a client.
func (c *Controller) podsOn(client string) (all []diskwatch.Pod) {
	for _, uid := range c.jobs.UIDs() {
		entry, registered := c.jobs.Get(uid)
		pod := c.pods.get(uid)
		if pod == nil {
			continue
		}
		if a := pass.PodAlloc(pod, entry); a != nil && a.NodeID == client {
			p := c.observer.observe(pod, entry, registered)
			all = append(all, diskwatch.Pod{
				Pod: p.Pod, Alloc: a, VM: p.Driver == translate.DriverQemu, Claims: c.objects.Claims(p.Pod),
				// The agent forgets a container when its allocation's directory is gone.
				HasFiles: len(pass.TaskRuns(a, p.Seen.Runs)) > 0,
				Dirs:     func(v *corev1.PersistentVolumeSpec) []string { return c.pods.claimDirs(pod, v) },
			})
		}
	}
	return all
}
