package stats

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

const (
	// Interval is how long a result is cached.
	Interval = 10 * time.Second
	// Keep is the maximum age of a reported value. If reads fail, the last good value is reported for this long.
	// cAdvisor has the same limit (statsCacheDuration in pkg/kubelet/cadvisor).
	Keep = 2 * time.Minute
)

// Pod is a pod that has not ended.
type Pod struct {
	Object *corev1.Pod
	// HostNetwork reports whether the pod uses the network of its client. Such a pod has no network statistics.
	HostNetwork bool
	// Containers are the running containers.
	Containers []Container
	Claims     []Claim
}

// Container is a running container.
type Container struct {
	Name    string
	AllocID string
	// Client is the ID of the Nomad client.
	Client    string
	StartedAt time.Time
}

// Client is a machine that runs Nomad jobs.
type Client struct {
	ID string
	// InCapacity reports whether the client's resources count toward the node's capacity.
	InCapacity bool
}

// Options configure a [Gatherer]. All fields are required.
type Options struct {
	Node string // the name of the virtual node
	// Pods returns the pods of the node.
	Pods func() []Pod
	// Clients returns the ready Nomad clients, including those of other virtual nodes.
	Clients func() []Client
	Agents  Agents
	Clock   clock.PassiveClock
	Log     hclog.Logger
}

// Gatherer collects the resource usage of a virtual node. It is safe for concurrent use.
type Gatherer struct {
	o       Options
	started time.Time

	mu     sync.Mutex
	last   *snapshot
	claims map[claimDir]claimRecord
	// The following fields remember the CPU counters of the previous reading.
	runs  map[run]*runRecord
	pods  map[types.UID]*total
	hosts map[string]*hostRecord // by client
	node  total
}

// run identifies one execution of a container, from its start to its exit. Each restart is a new run.
type run struct {
	allocID, container string
	started            int64
}

func (c Container) run() run { return run{c.AllocID, c.Name, c.StartedAt.UnixNano()} }

// record holds the last known resource usage of a running container or of a Nomad client.
type record[T any] struct {
	meter meter
	last  T
	read  time.Time // the time of the last reading, by the clock of this process
	part  part
}

type (
	runRecord  = record[agentapi.Usage]
	hostRecord = record[agentapi.Machine]
)

// stale reports whether a value is too old to report.
func stale(read, now time.Time) bool { return read.IsZero() || now.Sub(read) > Keep }

// A part is the CPU time that one container or Nomad client has added to a [total], in nanoseconds.
type part struct{ counted uint64 }

// total is the sum of several CPU counters. It never decreases, even if one of the counters disappears.
type total struct{ nanoseconds uint64 }

// add updates the total with a new reading of one CPU counter, in nanoseconds. p remembers the previous reading.
func (t *total) add(p *part, current uint64) {
	t.nanoseconds += current - p.counted
	p.counted = current
}

// New returns a Gatherer. It makes no calls until the first request.
func New(o Options) *Gatherer {
	return &Gatherer{
		o: o, started: o.Clock.Now(), claims: map[claimDir]claimRecord{},
		runs: map[run]*runRecord{}, pods: map[types.UID]*total{}, hosts: map[string]*hostRecord{},
	}
}

// snapshot is the usage at one time. It is immutable.
type snapshot struct {
	at   time.Time
	node nodeUsage
	pods []podUsage
	// err joins the errors of the clients that could not be read.
	err error
}

// podUsage is the usage of a pod.
type podUsage struct {
	Pod
	cpu        cpuUsage
	containers []containerUsage
	volumes    []statsapi.VolumeStats
}

// containerUsage is the usage of a container.
type containerUsage struct {
	Container
	agentapi.Usage
	cpu cpuUsage
}

// nodeUsage is the usage of the virtual node's Nomad clients.
type nodeUsage struct {
	cpu      cpuUsage
	machines []agentapi.Machine
}

// cpuUsage is the CPU time that a container, pod or node has used so far, and the current rate.
type cpuUsage struct {
	at          time.Time
	nanoseconds uint64
	cores       *float64 // the current rate, nil if it is unknown
}

// get returns the current usage. It asks the agents if the last result is older than [Interval]. Concurrent callers
// wait for the same result.
func (g *Gatherer) get(ctx context.Context) *snapshot {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.last != nil && g.o.Clock.Since(g.last.at) < Interval {
		return g.last
	}
	// Other callers wait for this result, so continue even if this caller's context ends.
	ctx = context.WithoutCancel(ctx)
	pods, clients := g.o.Pods(), g.o.Clients()
	readings := g.read(ctx, pods, clients)
	g.last = g.update(pods, clients, readings)
	if g.last.err != nil {
		g.o.Log.Debug("reading usage failed", "node", g.o.Node, "error", g.last.err)
	}
	return g.last
}

// update adds new readings to the counters, deletes the counters of pods and containers that have ended, and returns
// the resulting usage.
func (g *Gatherer) update(pods []Pod, clients []Client, r *readings) *snapshot {
	now := g.o.Clock.Now()
	s := &snapshot{at: now, err: errors.Join(r.errs...), node: g.updateHosts(now, clients, r)}
	g.updateClaims(now, r)
	runs, totals := make(map[run]*runRecord, len(g.runs)), make(map[types.UID]*total, len(pods))
	for _, p := range pods {
		t := g.pods[p.Object.UID]
		if t == nil {
			t = &total{}
		}
		totals[p.Object.UID] = t
		u := podUsage{Pod: p}
		for _, c := range p.Containers {
			rec := g.runs[c.run()]
			if rec == nil {
				rec = &runRecord{}
			}
			runs[c.run()] = rec
			if u, ok := r.containers[c.run()]; ok {
				rec.meter.add(reading{u.At, u.ID, u.CPU}, c.StartedAt)
				rec.last, rec.read = u, now
				t.add(&rec.part, rec.meter.total)
			}
			if !stale(rec.read, now) {
				u.containers = append(u.containers, containerUsage{Container: c, Usage: rec.last, cpu: rec.meter.usage()})
			}
		}
		if len(u.containers) > 0 {
			u.cpu, u.volumes = t.usage(u.containers), g.volumeStats(p)
			s.pods = append(s.pods, u)
		}
	}
	g.runs, g.pods = runs, totals
	return s
}

// updateHosts records new CPU and memory readings of the Nomad clients. It returns their sum for the virtual node.
func (g *Gatherer) updateHosts(now time.Time, clients []Client, r *readings) (u nodeUsage) {
	hosts := make(map[string]*hostRecord, len(clients))
	var cores sumOf[float64]
	for _, c := range clients {
		if !c.InCapacity {
			continue
		}
		h := g.hosts[c.ID]
		if h == nil {
			h = &hostRecord{}
		}
		hosts[c.ID] = h
		if m, ok := r.machines[c.ID]; ok {
			h.meter.add(reading{m.At, m.Boot, m.CPU}, time.Time{})
			h.last, h.read = m, now
			g.node.add(&h.part, h.meter.total)
		}
		if stale(h.read, now) {
			continue
		}
		u.machines = append(u.machines, h.last)
		u.cpu.at = later(u.cpu.at, h.meter.last.at)
		cores.add(h.meter.cores)
	}
	g.hosts = hosts
	if len(u.machines) > 0 {
		u.cpu.nanoseconds, u.cpu.cores = g.node.nanoseconds, cores.get()
	}
	return u
}

func (m *meter) usage() cpuUsage {
	return cpuUsage{at: m.last.at, nanoseconds: m.total, cores: m.cores}
}

// usage returns the combined CPU usage of a pod's containers. The result has the newest timestamp among the containers.
func (t *total) usage(containers []containerUsage) cpuUsage {
	u := cpuUsage{nanoseconds: t.nanoseconds}
	var cores sumOf[float64]
	for _, c := range containers {
		u.at = later(u.at, c.cpu.at)
		cores.add(c.cpu.cores)
	}
	u.cores = cores.get()
	return u
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
