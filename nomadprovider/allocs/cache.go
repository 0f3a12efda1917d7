package allocs

import (
	"context"
	"maps"
	"slices"
	"sort"
	"sync"
	"time"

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

// namespaceSync tracks whether the cache is up to date for one Nomad namespace.
type namespaceSync struct {
	client    *api.Client
	namespace string
	synced    chan struct{} // closed after the first list
	once      sync.Once
	// begun is when the current stream was opened.
	begun time.Time
	// before is what the running list is compared with; see regress.go. Only the Follower's goroutine uses these two.
	before versions
	older  bool // the last list has ended with errOlder
	// The lock of the Cache guards these two. index is [versions.index].
	index   uint64
	journal nomadstream.Journal[change]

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
			Log:    c.log,
			Index:  s.currentIndex,
			Begin:  func() { c.begin(s) },
			List:   func(ctx context.Context) (uint64, error) { return c.list(ctx, s) },
			Handle: func(ev nomadstream.Event) { c.handle(s, ev) },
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
	c.apply(change{jobKey{uid, ephemeral}, func(e *Entry) bool {
		e.putJob(j)
		return false
	}})
}

// trimmed keeps only what a list has too, and the network. The rest is large.
func trimmed(a *api.Allocation) *api.Allocation {
	a.Job, a.Metrics, a.Resources, a.TaskResources, a.AllocatedResources = nil, nil, nil, nil, nil
	return a
}

// putAlloc adds or replaces an allocation and reports whether the entry has changed.
func (e *Entry) putAlloc(a *api.Allocation) bool {
	// Ignore an allocation that is older than the job. It belongs to a purged job with the same ID: Nomad keeps such
	// allocations for a while.
	if a.CreateIndex < e.Job.CreateIndex {
		return false
	}
	for i, old := range e.Allocs {
		if old.ID != a.ID {
			continue
		}
		if old.ModifyIndex > a.ModifyIndex {
			return false
		}
		changed := old.ModifyIndex != a.ModifyIndex
		if a.NetworkStatus == nil && old.NetworkStatus != nil {
			a = new(*a)                         // a repeated event has one that callers may be reading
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
