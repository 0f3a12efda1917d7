package autoscale

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
)

// This file has the passes that give each client with data its keeper and its guard, and remove them again.

const (
	keeperInterval = 5 * time.Second
	// keeperGrace is how long the jobs outlast their reason. A new directory gets its PersistentVolume within this time.
	keeperGrace = 90 * time.Second
	askTimeout  = 3 * time.Second
	askWorkers  = 16
)

// runKeepers reconciles the jobs until ctx ends.
func (s *Scaler) runKeepers(ctx context.Context) {
	jobs := -1
	for pause := interval; timeutil.Sleep(ctx, pause); {
		if healthy, _, _ := s.Clients.Healthy(); !healthy || s.Enabled() && !s.objects.synced.Load() {
			continue
		}
		pause = keeperInterval
		pass, cancel := context.WithTimeout(ctx, time.Minute)
		var err error
		if s.Enabled() || jobs != 0 || s.keepers.registered.Swap(false) {
			jobs, err = s.reconcileKeepers(pass)
		}
		err = errors.Join(err, s.markPools(pass))
		cancel()
		if err != nil && ctx.Err() == nil {
			s.Log.Warn("protecting the clients with data failed, retrying", "error", err)
		}
	}
}

// markPools sets ScaledMeta on the clients of the pools with autoscale, and removes our own from the others.
func (s *Scaler) markPools(ctx context.Context) (err error) {
	for _, c := range s.Clients.List() {
		switch scales, mark := s.poolOf(c.ID) != nil, c.Meta[ScaledMeta]; {
		case !c.Ready():
		case scales && mark == "":
			err = errors.Join(err, s.setMeta(ctx, c.ID, map[string]*string{ScaledMeta: &s.Cluster}))
		case !scales && mark == s.Cluster:
			err = errors.Join(err, s.setMeta(ctx, c.ID, map[string]*string{ScaledMeta: nil}))
		}
	}
	return err
}

// jobPair is what Nomad has of the two jobs of a client. The zero value has none.
type jobPair struct {
	jobs []*api.JobListStub
	// keeper and guard are the allocations that protect the client, or nil.
	keeper, guard *api.AllocationListStub
	// stopped has the guards that wait for their release.
	stopped []*api.AllocationListStub
}

func (p jobPair) registered() bool {
	has := func(guard bool) bool {
		return slices.ContainsFunc(p.jobs, func(j *api.JobListStub) bool {
			return !j.Stop && strings.HasSuffix(j.ID, guardSuffix) == guard
		})
	}
	return has(false) && has(true)
}

func (p jobPair) placed() bool { return p.keeper != nil && p.guard != nil }

// listJobs returns the jobs by the ID of their client.
func (s *Scaler) listJobs(ctx context.Context) (map[string]jobPair, error) {
	prefix, pairs := KeeperPrefix(s.Cluster), map[string]jobPair{}
	jobs, _, err := s.Nomad.Jobs().List(
		(&api.QueryOptions{Namespace: api.AllNamespacesNamespace, Prefix: prefix}).WithContext(ctx))
	if err != nil || len(jobs) == 0 && !s.Enabled() { // a guard can outlive its job
		return pairs, err
	}
	for _, j := range jobs {
		if rest, ok := strings.CutPrefix(j.ID, prefix); ok {
			client := strings.TrimSuffix(rest, guardSuffix)
			pairs[client] = jobPair{jobs: append(pairs[client].jobs, j)}
		}
	}
	allocs, _, err := s.Nomad.Allocations().List((&api.QueryOptions{
		Namespace: api.AllNamespacesNamespace, Params: map[string]string{"task_states": "false"},
		Filter: fmt.Sprintf(`JobID matches %q and ClientStatus matches "^(pending|running)$"`, "^"+prefix),
	}).WithContext(ctx))
	for _, a := range allocs {
		p, isGuard := pairs[a.NodeID], strings.HasSuffix(a.JobID, guardSuffix)
		switch stays := a.DesiredStatus == api.AllocDesiredStatusRun; {
		case !isGuard && stays:
			p.keeper = a
		case isGuard && !stays:
			p.stopped = append(p.stopped, a)
		case isGuard && a.ClientStatus == api.AllocClientStatusRunning: // a pending task ends without its delay
			p.guard = a
		}
		pairs[a.NodeID] = p
	}
	return pairs, err
}

// reconcileKeepers returns the number of clients that have jobs, or -1 if that is unknown.
func (s *Scaler) reconcileKeepers(ctx context.Context) (int, error) {
	begin := time.Now()
	var data Data
	if s.Enabled() {
		data = s.data()
	}
	clients := s.Clients.List()
	s.askAgents(ctx, clients, data)
	pairs, err := s.listJobs(ctx)
	if err != nil {
		s.keepers.complete.Store(false)
		return -1, err
	}
	for _, c := range clients {
		if p := s.poolOf(c.ID); p != nil {
			err = errors.Join(err, s.tend(ctx, p, c, data, pairs[c.ID], begin))
		}
	}
	// Nomad places these jobs when their client returns.
	for _, p := range s.scaling {
		for _, id := range s.forgotten(p, data) {
			err = errors.Join(err, s.keep(ctx, p, nomadclients.ClientInfo{ID: id}, pairs[id]))
		}
	}
	for id, pair := range pairs {
		err = errors.Join(err, s.removeUnneeded(ctx, id, pair, data))
	}
	s.keepers.mu.Lock()
	defer s.keepers.mu.Unlock()
	maps.DeleteFunc(s.keepers.byClient, func(id string, k *keeper) bool {
		_, known := s.Clients.Client(id)
		k.placed = k.placed && known
		return !known && k.holds == 0 && len(pairs[id].jobs) == 0
	})
	s.keepers.complete.Store(true)
	return len(pairs), err
}

// askAgents learns whether the clients without a PersistentVolume have volumes. etcd can be empty or old, and another
// Kubernetes cluster can use the same clients.
func (s *Scaler) askAgents(ctx context.Context, clients []nomadclients.ClientInfo, data Data) {
	var g errgroup.Group
	g.SetLimit(askWorkers)
	for _, c := range clients {
		if s.poolOf(c.ID) == nil || data.has(c) {
			continue
		}
		g.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, askTimeout)
			defer cancel()
			var at time.Time
			s.keepers.with(c.ID, func(*keeper) { at = time.Now() }) // after the first neededAt
			has, err := false, errors.ErrUnsupported
			if s.HasVolumes != nil {
				has, err = s.HasVolumes(ctx, c.ID)
			}
			s.keepers.with(c.ID, func(k *keeper) {
				switch {
				case errors.Is(err, errors.ErrUnsupported):
					k.answer, k.askedAt = cannotTell, at
				case err != nil: // the last answer stays
				case has:
					k.answer, k.askedAt = someVolumes, at
				default:
					k.answer, k.askedAt = noVolumes, at
				}
			})
			return nil
		})
	}
	_ = g.Wait() // no call returns an error
}

// tend does the work of a pass for one client.
func (s *Scaler) tend(
	ctx context.Context, p *pool, c nomadclients.ClientInfo, data Data, pair jobPair, begin time.Time,
) (err error) {
	var k keeper
	s.keepers.with(c.ID, func(now *keeper) {
		now.hasJobs, now.placed = len(pair.jobs) > 0, pair.placed() && c.Ready()
		if now.placed {
			now.unplacedAt = time.Time{}
		} else if now.unplacedAt.IsZero() {
			now.unplacedAt = time.Now()
		}
		k = *now
	})
	hasData := data.has(c) || k.answer == someVolumes
	if hasData {
		err = s.keep(ctx, p, c, pair)
	}
	mustStay := hasData || k.unconfirmed()
	if mustStay || c.LastDrain != nil && c.LastDrain.Status == api.DrainStatusCanceled {
		err = errors.Join(err, s.markChosen(ctx, c))
	}
	if c.Draining && pair.keeper != nil {
		err = errors.Join(err, s.yieldToDrain((&api.QueryOptions{Namespace: pair.keeper.Namespace}).WithContext(ctx), c.ID))
	}
	for _, guard := range pair.stopped {
		// From then on, only the metric protects the client.
		if !k.unplacedAt.IsZero() && time.Since(k.unplacedAt) < min(scrapeDelay, p.Config.Autoscale.ScaleDownAfter.Duration) {
			break
		}
		err = errors.Join(err, s.releaseGuard(ctx, guard))
	}
	if c.Draining && !mustStay && !k.askedAt.Before(begin) {
		err = errors.Join(err, endIdleDrain(ctx, s.Nomad, c.ID))
	}
	return err
}

// keep maintains the jobs of a client with data.
func (s *Scaler) keep(ctx context.Context, p *pool, c nomadclients.ClientInfo, pair jobPair) error {
	var due bool
	s.keepers.with(c.ID, func(k *keeper) { k.neededAt, due = time.Now(), time.Since(k.registeredAt) > time.Minute })
	if !pair.registered() || due && c.Ready() && !pair.placed() { // the latter makes Nomad try again
		return s.register(ctx, p.Pool, c.ID)
	}
	return nil
}

// removeUnneeded removes the jobs of a client if it has no data.
func (s *Scaler) removeUnneeded(ctx context.Context, id string, pair jobPair, data Data) (err error) {
	c, known := s.Clients.Client(id)
	scales, grace := s.poolOf(id) != nil, keeperGrace
	if s.Enabled() && !known || scales && len(c.HostVolumes) > 0 {
		grace = max(grace, s.OrphanGuard) // only etcd knows about this data
	}
	s.keepers.with(id, func(k *keeper) {
		if !known && len(data.byClient[id]) > 0 {
			k.neededAt = time.Now()
		}
		if k.holds > 0 || data.changing || time.Since(k.neededAt) < grace || scales && !k.empty() {
			return
		}
		for _, j := range pair.jobs {
			_, _, failed := s.Nomad.Jobs().DeregisterOpts(j.ID, &api.DeregisterOptions{Purge: true, NoShutdownDelay: true},
				(&api.WriteOptions{Namespace: j.Namespace}).WithContext(ctx))
			err = errors.Join(err, failed)
		}
		k.registeredAt = time.Time{}
	})
	return err
}
