package allocs

import (
	"context"
	"maps"
	"slices"
	"sort"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadstream"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Job is the job of a pod or of an ephemeral container.
type Job struct {
	ID        string
	Name      string // <namespace>/<pod>
	Namespace string // the Nomad namespace
	Stopped   bool
	// Layout is the result of [translate.JobLayout].
	Layout int
	// Admission is the job's record of what its pod was admitted with, or empty.
	Admission string
	// CreateIndex distinguishes this job from an earlier, purged job with the same ID.
	CreateIndex uint64
	// ModifyIndex orders the versions of the job.
	ModifyIndex uint64
}

// Entry holds the cached jobs and allocations of one pod. Callers get a copy of the Entry, but must not change its
// allocations, which are shared with the cache.
type Entry struct {
	// Job is the job of the pod. Its ID is empty if only jobs of ephemeral containers are left.
	Job Job
	// Allocs are the job's allocations, oldest first.
	Allocs []*api.Allocation
	// Unplaced is the reason why the last evaluation could not place the job. It is empty after a placement.
	Unplaced string
	// Failure is Nomad's record of that evaluation. Decisions use it, and not the words of Unplaced.
	Failure *api.AllocationMetric
	// Ephemeral holds the jobs of the pod's ephemeral containers, by container name.
	Ephemeral map[string]Entry
}

// Cache holds the jobs and allocations of a cluster. It is safe for concurrent use.
type Cache struct {
	// WentBack, if set, is called when Nomad has lost changes that the cache has seen. Set it before [Cache.Run].
	WentBack func()

	client  *api.Client
	cluster string
	log     hclog.Logger
	notify  func(types.UID)

	mu sync.RWMutex
	// jobs has the entries by pod UID, and then by the name of the ephemeral container. For the pod's own job, the
	// second key is "".
	jobs       map[types.UID]map[string]*Entry
	namespaces []*namespaceSync
}

// jobKey identifies a job by the UID of its pod. For the job of an ephemeral container, it also has the container's
// name.
type jobKey struct {
	uid       types.UID
	ephemeral string
}

func (c *Cache) key(jobID string) (k jobKey, ok bool) {
	k.uid, k.ephemeral, ok = translate.Owner(c.cluster, jobID)
	return k, ok
}

// entry returns the entry of a job, or nil. The caller holds the lock.
func (c *Cache) entry(k jobKey) *Entry { return c.jobs[k.uid][k.ephemeral] }

// forget deletes the entry of a job. The caller holds the lock.
func (c *Cache) forget(k jobKey) {
	if delete(c.jobs[k.uid], k.ephemeral); len(c.jobs[k.uid]) == 0 {
		delete(c.jobs, k.uid)
	}
}

// namespaceSync tracks whether the cache is up to date for one Nomad namespace.
type namespaceSync struct {
	client    *api.Client
	namespace string
	synced    chan struct{} // closed after the first list
	once      sync.Once
	// Only the Follower's goroutine uses these; see regress.go.
	index uint64
	older bool // the last list has ended with errOlder

	mu  sync.Mutex
	err error // nil while the namespace's entries are up to date
}

// New returns a cache of the cluster's jobs in the given Nomad namespaces. The cache calls notify for each pod whose
// entry has changed. It holds no lock during that call.
func New(client *api.Client, namespaces []string, cluster string, notify func(types.UID), log hclog.Logger) *Cache {
	c := &Cache{client: client, cluster: cluster, log: log, notify: notify, jobs: map[types.UID]map[string]*Entry{}}
	for _, ns := range namespaces {
		c.namespaces = append(c.namespaces, &namespaceSync{client: client, namespace: ns, synced: make(chan struct{})})
	}
	return c
}

// Run keeps the cache up to date until ctx ends.
func (c *Cache) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, s := range c.namespaces {
		f := &nomadstream.Follower{
			Client:    s.client,
			Namespace: s.namespace,
			Topics: map[api.Topic][]string{
				api.TopicAllocation: {"*"}, api.TopicEvaluation: {"*"}, api.TopicJob: {"*"},
			},
			Log:  c.log,
			List: func(ctx context.Context) (uint64, error) { return c.list(ctx, s) },
			Handle: func(ev nomadstream.Event) {
				if c.handle(ev); ev.Topic == api.TopicJob {
					s.index = max(s.index, ev.Index)
				}
			},
			Health: s.health,
		}
		wg.Go(func() { f.Run(ctx) })
	}
	wg.Wait()
}

func (s *namespaceSync) health(err error) {
	s.mu.Lock()
	s.err = err
	s.mu.Unlock()
	if err == nil {
		s.once.Do(func() { close(s.synced) })
	}
}

// WaitForSync waits until each namespace has been listed once. It fails only if ctx ends.
func (c *Cache) WaitForSync(ctx context.Context) error {
	for _, s := range c.namespaces {
		select {
		case <-s.synced:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Err returns nil if the cache is up to date. Otherwise it returns the error from Nomad's list or event stream.
func (c *Cache) Err() error {
	for _, s := range c.namespaces {
		s.mu.Lock()
		err := s.err
		s.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}

// Get returns the entry of a pod. ok is false if Nomad does not have the pod's own job. Even then, the entry can
// contain jobs of ephemeral containers.
func (c *Cache) Get(uid types.UID) (e Entry, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if own := c.jobs[uid][""]; own != nil {
		e, ok = own.copy(), true
	}
	for name, ephemeral := range c.jobs[uid] {
		if name == "" {
			continue
		}
		if e.Ephemeral == nil {
			e.Ephemeral = map[string]Entry{}
		}
		e.Ephemeral[name] = ephemeral.copy()
	}
	return e, ok
}

func (e *Entry) copy() Entry {
	out := *e
	out.Allocs = append([]*api.Allocation(nil), e.Allocs...)
	return out
}

// UIDs returns the pods that have a job in Nomad. The job of an ephemeral container counts, too.
func (c *Cache) UIDs() []types.UID {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return slices.Collect(maps.Keys(c.jobs))
}

// OnClient returns the pods whose own job has an allocation on a client.
func (c *Cache) OnClient(id string) (uids []types.UID) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for uid, jobs := range c.jobs {
		if e := jobs[""]; e != nil && slices.ContainsFunc(e.Allocs, func(a *api.Allocation) bool { return a.NodeID == id }) {
			uids = append(uids, uid)
		}
	}
	return uids
}

// Registered adds a job that the caller has just registered in Nomad. Without this call, the cache would lack the job
// until Nomad's event arrives, and the caller could register the job again.
func (c *Cache) Registered(uid types.UID, j Job) {
	_, ephemeral, _ := translate.Owner(c.cluster, j.ID)
	c.update(jobKey{uid, ephemeral}, func(e *Entry) bool {
		e.putJob(j)
		return false
	})
}

// deregistered handles Nomad's deregistration event for a job. It removes a deleted (purged) job from the cache, but
// keeps a stopped job. The index argument is the event's Raft index.
func (c *Cache) deregistered(k jobKey, index uint64) {
	c.mu.Lock()
	e := c.entry(k)
	// The event can mean that the job was stopped or deleted. A stop also updates the job, and that update arrives
	// first. If no such update has arrived, the job was deleted.
	deleted := e != nil && e.Job.ModifyIndex < index
	if deleted {
		c.forget(k)
	}
	c.mu.Unlock()
	if deleted {
		c.notify(k.uid)
	}
}

// updateExisting is like update, but it ignores a job that is not in the cache. This is for late allocation events of a
// deleted job.
func (c *Cache) updateExisting(k jobKey, change func(*Entry) bool) {
	c.change(k, false, change)
}

// update calls the given function on the cache entry of a job, and creates the entry first if necessary. If the
// function returns true, update calls c.notify.
func (c *Cache) update(k jobKey, change func(*Entry) bool) {
	c.change(k, true, change)
}

func (c *Cache) change(k jobKey, create bool, change func(*Entry) bool) {
	c.mu.Lock()
	e := c.entry(k)
	if e == nil {
		if !create {
			c.mu.Unlock()
			return
		}
		e = &Entry{}
		if c.jobs[k.uid] == nil {
			c.jobs[k.uid] = map[string]*Entry{}
		}
		c.jobs[k.uid][k.ephemeral] = e
	}
	changed := change(e)
	c.mu.Unlock()
	if changed {
		c.notify(k.uid)
	}
}

// putAlloc adds or replaces an allocation and reports whether the entry has changed.
func (e *Entry) putAlloc(a *api.Allocation) bool {
	// Ignore an allocation that is older than the job. It belongs to a purged job with the same ID: Nomad keeps such
	// allocations for a while.
	if a.CreateIndex < e.Job.CreateIndex {
		return false
	}
	// Keep only what a list has too, and the network. The rest is large.
	a.Job, a.Metrics, a.Resources, a.TaskResources, a.AllocatedResources = nil, nil, nil, nil, nil
	for i, old := range e.Allocs {
		if old.ID != a.ID {
			continue
		}
		if old.ModifyIndex > a.ModifyIndex {
			return false
		}
		changed := old.ModifyIndex != a.ModifyIndex
		if a.NetworkStatus == nil {
			a.NetworkStatus = old.NetworkStatus // Nomad's allocation list omits the network status
		}
		e.Allocs[i] = a
		return changed
	}
	e.Allocs = append(e.Allocs, a)
	sort.Slice(e.Allocs, func(i, j int) bool { return e.Allocs[i].CreateIndex < e.Allocs[j].CreateIndex })
	e.Unplaced, e.Failure = "", nil
	return true
}
