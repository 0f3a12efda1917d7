package nomadclients

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadstream"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Allocation is an allocation that has not ended on its client. Nomad's scheduler counts it even if it is stopping.
type Allocation struct {
	jobsize.Size
	Job string
	// Pod is empty unless the job belongs to a pod of this cluster.
	Pod      types.UID
	Stopping bool

	system bool
	feed   *usageFeed
}

// Usage has the allocations of each client. A nil Usage has none, and is never synced.
type Usage struct {
	namespaces []string
	changed    chan struct{}

	mu       sync.Mutex
	byClient map[string]map[string]Allocation
	listed   map[string]bool // by namespace
}

// NewUsage returns the Usage of some Nomad namespaces, or of "*".
func NewUsage(namespaces ...string) *Usage {
	return &Usage{
		namespaces: slices.Compact(slices.Sorted(slices.Values(namespaces))), changed: make(chan struct{}, 1),
		byClient: map[string]map[string]Allocation{}, listed: map[string]bool{},
	}
}

// Changed returns a channel for one reader.
func (u *Usage) Changed() <-chan struct{} { return u.changed }

// AllNamespaces reports whether the Usage is meant to have all jobs.
func (u *Usage) AllNamespaces() bool {
	return slices.Contains(u.namespaces, api.AllNamespacesNamespace)
}

// On returns the allocations of a client.
func (u *Usage) On(client string) []Allocation {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.AppendSeq(make([]Allocation, 0, len(u.byClient[client])), maps.Values(u.byClient[client]))
}

// Synced reports whether each namespace has been listed.
func (u *Usage) Synced() bool {
	if u == nil {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.listed) == len(u.namespaces)
}

func (u *Usage) notify() {
	select {
	case u.changed <- struct{}{}:
	default:
	}
}

// record is an allocation in a list or in an event. An event has no JobType.
type record struct {
	ID, NodeID, Namespace, JobID, JobType, EvalID, DesiredStatus, ClientStatus string
	AllocatedResources                                                         jobsize.Allocated
}

func (r *record) ended() bool {
	return (&api.Allocation{ClientStatus: r.ClientStatus}).ClientTerminalStatus()
}

// usageFeed follows one namespace. The lock of the Usage guards its fields.
type usageFeed struct {
	*OtherJobs
	namespace string
	// version is that of Nomad's servers, and index that of the last list.
	version string
	index   uint64
	journal nomadstream.Journal[*record]
}

func (f *usageFeed) run(ctx context.Context) {
	failed := false
	(&nomadstream.Follower{
		Client: f.Nomad, Namespace: f.namespace, Log: f.Log, Topics: map[api.Topic][]string{api.TopicAllocation: {"*"}},
		Index: f.currentIndex, List: f.list, Handle: func(e nomadstream.Event) { f.handle(ctx, e) },
		Begin: func() { f.locked(f.journal.Begin) },
		Health: func(err error) {
			if err != nil && !failed {
				f.Log.Warn("following the allocations of all jobs failed, retrying", "error", err)
			}
			failed = err != nil
		},
	}).Run(ctx)
}

func (f *usageFeed) locked(do func()) {
	f.Usage.mu.Lock()
	defer f.Usage.mu.Unlock()
	do()
}

func (f *usageFeed) currentIndex(ctx context.Context) (uint64, error) {
	_, meta, err := f.Nomad.Allocations().List((&api.QueryOptions{Namespace: f.namespace, PerPage: 1}).WithContext(ctx))
	if err != nil {
		return 0, fmt.Errorf("list Nomad's allocations: %w", err)
	}
	return meta.LastIndex, nil
}

// list reads all allocations, unless none has changed since the last list.
func (f *usageFeed) list(ctx context.Context) (index uint64, err error) {
	if index, err = f.currentIndex(ctx); err != nil {
		return 0, err
	}
	var all []*record
	version, changed := f.version, index != f.index || f.version == ""
	if changed {
		if version, err = connect.NomadVersion(ctx, f.Nomad); err != nil {
			return 0, err
		}
		meta, err := f.Nomad.Raw().Query("/v1/allocations", &all, (&api.QueryOptions{
			Namespace: f.namespace, Params: map[string]string{"resources": "true", "task_states": "false"},
			Filter: `ClientStatus matches "^(pending|running|unknown)$"`,
		}).WithContext(ctx))
		if err != nil {
			return 0, fmt.Errorf("list Nomad's allocations: %w", err)
		}
		index = meta.LastIndex
	}
	f.locked(func() {
		maps.DeleteFunc(f.Usage.byClient, func(_ string, on map[string]Allocation) bool {
			maps.DeleteFunc(on, func(_ string, a Allocation) bool { return changed && a.feed == f })
			return len(on) == 0
		})
		f.version, f.index, f.Usage.listed[f.namespace] = version, index, true
		for _, r := range append(all, f.journal.End(index)...) {
			f.putLocked(r)
		}
	})
	f.Usage.notify()
	return index, nil
}

func (f *usageFeed) handle(ctx context.Context, e nomadstream.Event) {
	var payload struct{ Allocation record }
	if err := json.Unmarshal(e.Payload, &payload); err != nil {
		f.Log.Warn("ignoring an invalid event of an allocation", "allocation", e.Key, "error", err)
		return
	}
	r, known := &payload.Allocation, false
	f.locked(func() {
		var a Allocation
		if a, known = f.Usage.byClient[r.NodeID][r.ID]; a.system {
			r.JobType = api.JobTypeSystem
		}
	})
	if _, _, ofPod := translate.Owner(f.Cluster, r.JobID); !known && !ofPod && !r.ended() {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		// After any other error, the job counts as a workload until the next list.
		v, _, err := f.Nomad.Evaluations().Info(r.EvalID, (&api.QueryOptions{Namespace: r.Namespace}).WithContext(ctx))
		if err == nil {
			r.JobType = v.Type
		} else if connect.Denied(err) {
			return // the lists lack it, too
		}
	}
	f.locked(func() {
		if f.journal.Add(e.Index, r) {
			f.putLocked(r)
		}
	})
}

func (f *usageFeed) putLocked(r *record) {
	on := f.Usage.byClient[r.NodeID]
	if _, had := on[r.ID]; had == r.ended() {
		f.Usage.notify()
	}
	if r.ended() {
		delete(on, r.ID)
		return
	}
	if on == nil {
		on = map[string]Allocation{}
		f.Usage.byClient[r.NodeID] = on
	}
	pod, _, _ := translate.Owner(f.Cluster, r.JobID)
	on[r.ID] = Allocation{
		Size: r.AllocatedResources.Size(f.version), Job: r.JobID, Pod: pod, feed: f,
		Stopping: r.DesiredStatus != api.AllocDesiredStatusRun,
		system:   r.JobType == api.JobTypeSystem || r.JobType == api.JobTypeSysbatch,
	}
}
