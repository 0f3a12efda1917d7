package allocs

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadstream"
)

// version has the indexes of a pod's job and of its allocation. It is zero without a job.
type version struct{ created, modified, placed, updated uint64 }

// moment is Nomad's state after one change, with the events of that change.
type moment struct {
	index, jobsIndex uint64
	pods             [3]version
	events           []nomadstream.Event
}

// model takes the steps of Nomad, a stream and a list in any order. No real Nomad lets a test choose that order.
type model struct {
	*testing.T
	*rand.Rand
	cache   *Cache
	sync    *namespaceSync
	history []moment
	// next is the moment that the stream sends next.
	next int
	// listed is the moment at which the running list has read the jobs, and listStep is how far it is.
	listed, listStep int
	list             listing
	// known has for each pod the latest moment that the cache has shown or was told. It counts while trusted is true.
	known    [3]int
	trusted  bool
	wentBack bool
}

func podKey(pod int) jobKey { return jobKey{uid: types.UID(fmt.Sprint("u", pod))} }

func (v version) job(pod int) *nomadstream.JobStub {
	return &nomadstream.JobStub{
		ID: id(string(podKey(pod).uid)), Namespace: "default", CreateIndex: v.created, ModifyIndex: v.modified,
	}
}

func (v version) alloc(pod int) *api.Allocation {
	return &api.Allocation{ID: fmt.Sprint(pod, "-", v.placed), JobID: v.job(pod).ID, CreateIndex: v.placed, ModifyIndex: v.updated}
}

func (m *model) now() moment { return m.history[len(m.history)-1] }

// write registers, places, updates, stops or purges a job, with the events of Nomad 1.6.3.
func (m *model) write() {
	n, pod := m.now(), m.IntN(3)
	n.index, n.events = n.index+1, nil
	v := &n.pods[pod]
	send := func(topic api.Topic, kind string, object any) {
		payload, _ := json.Marshal(map[api.Topic]any{topic: object}) // these types always marshal
		n.events = append(n.events,
			nomadstream.Event{Topic: topic, Type: kind, Key: v.job(pod).ID, Index: n.index, Payload: payload})
	}
	switch kind := m.IntN(4); {
	case v.created == 0:
		v.created, v.modified, n.jobsIndex = n.index, n.index, n.index
		send(api.TopicJob, "", v.job(pod))
	case kind == 0:
		v.modified, n.jobsIndex = n.index, n.index
		send(api.TopicJob, "", v.job(pod))
		send(api.TopicEvaluation, typeDeregistered, api.Evaluation{JobID: v.job(pod).ID})
	case kind == 1:
		*v, n.jobsIndex = version{}, n.index
		send(api.TopicEvaluation, typeDeregistered, api.Evaluation{JobID: v.job(pod).ID})
	default:
		if v.updated = n.index; v.placed == 0 {
			v.placed = n.index
		}
		send(api.TopicAllocation, "", v.alloc(pod))
	}
	m.history = append(m.history, n)
}

func (m *model) deliver() {
	if m.next == len(m.history) {
		return
	}
	for _, e := range m.history[m.next].events {
		m.cache.handle(m.sync, e)
	}
	m.told(m.next)
	m.next++
}

func (m *model) told(at int) {
	for pod := range m.known {
		m.known[pod] = max(m.known[pod], at)
	}
}

// reconnect begins a stream that repeats some events, or that skips some.
func (m *model) reconnect(skip int) {
	m.cache.begin(m.sync)
	m.next, m.listStep, m.trusted = min(max(m.next+skip, 0), len(m.history)), 0, m.trusted && skip <= 0
}

// advanceList reads the jobs, reads the allocations, or merges both. It returns false if the list has ended.
func (m *model) advanceList() bool {
	switch m.listStep++; m.listStep {
	case 1:
		m.listed = len(m.history) - 1
		m.list = listing{index: m.now().jobsIndex, jobs: map[jobKey]Job{}, allocs: map[jobKey][]*api.Allocation{}}
		for pod, v := range m.now().pods {
			if v.created != 0 {
				m.list.jobs[podKey(pod)] = fromJobStub(v.job(pod))
			}
		}
	case 2: // Nomad keeps the allocations of purged jobs
		for pod := range m.known {
			latest := map[uint64]version{}
			for _, h := range m.history {
				latest[h.pods[pod].placed] = h.pods[pod]
			}
			delete(latest, 0)
			for _, placed := range slices.Sorted(maps.Keys(latest)) {
				m.list.allocs[podKey(pod)] = append(m.list.allocs[podKey(pod)], latest[placed].alloc(pod))
			}
		}
	case 3:
		if m.cache.merge(m.sync, m.list) != nil {
			m.reconnect(0)
		} else {
			m.trusted = true
			m.told(m.listed)
		}
	}
	return m.listStep < 3
}

func (m *model) cached(pod int) (v version, allocs int) {
	e, _ := m.cache.Get(podKey(pod).uid)
	if v.created, v.modified = e.Job.CreateIndex, e.Job.ModifyIndex; len(e.Allocs) > 0 {
		last := e.Allocs[len(e.Allocs)-1]
		v.placed, v.updated = last.CreateIndex, last.ModifyIndex
	}
	return v, len(e.Allocs)
}

// check fails if the cache shows a job or an allocation that is older than what it was told.
func (m *model) check() {
	for pod, known := range m.known {
		got, _ := m.cached(pod)
		since := slices.IndexFunc(m.history[known:], func(h moment) bool {
			v := h.pods[pod]
			return v.created == got.created && v.modified == got.modified && v.updated <= got.updated
		})
		if since < 0 {
			m.Fatalf("pod %d is %+v, after %+v", pod, got, m.history[known].pods[pod])
		}
	}
}

// mix takes random steps. After the end of the list and the stream, the cache must equal Nomad.
func (m *model) mix() {
	for range 60 {
		switch step := m.IntN(20); {
		case step < 7:
			m.write()
		case step < 15:
			m.deliver()
		case step < 19:
			m.advanceList()
		default:
			m.reconnect(m.IntN(8) - 5)
		}
		if m.trusted {
			m.check()
		}
	}
	for m.advanceList() || m.next < len(m.history) {
		m.deliver()
	}
	for pod, want := range m.now().pods {
		if got, allocs := m.cached(pod); got != want || allocs > 1 {
			m.Fatalf("pod %d ends as %+v with %d allocations, want %+v", pod, got, allocs, want)
		}
	}
}

func TestListsAndEventsInAnyOrder(t *testing.T) {
	for seed := range uint64(150) {
		func() {
			m := &model{T: t, Rand: rand.New(rand.NewPCG(seed, 0)), history: []moment{{index: 1, jobsIndex: 1}}}
			defer func() {
				if t.Failed() {
					t.Log("seed", seed)
				}
			}()
			m.run()
		}()
	}
}

func (m *model) run() {
	m.cache = New(nil, []string{"default"}, cluster, func(types.UID) {}, hclog.NewNullLogger())
	m.sync, m.cache.WentBack = m.cache.namespaces[0], func() { m.wentBack = true }
	m.reconnect(0)
	m.mix()
	snapshot := len(m.history)
	if m.mix(); m.wentBack {
		m.Fatal("Nomad has not gone back in time")
	}
	// After a restore, the index goes on. New servers count from the snapshot, and are still far behind.
	newServers, last := m.IntN(2) == 0, m.now()
	if newServers {
		last.index, last.jobsIndex, last.events = last.index+1000, last.index+1000, nil
		m.cache.handle(m.sync, nomadstream.Event{Topic: api.TopicJob, Key: "other", Index: last.index})
	}
	m.history, m.next, m.known, m.trusted = m.history[:snapshot], snapshot, [3]int{}, false
	if !newServers {
		m.history = append(m.history, moment{index: last.index + 1, jobsIndex: last.index + 1, pods: m.now().pods})
	}
	m.reconnect(0)
	if m.mix(); newServers && !m.wentBack {
		m.Fatal("the cache has missed that Nomad has gone back in time")
	}
}
