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

// idleJobs has the jobs of all clusters that the token can read, by the IDs of the cluster and of the client.
type idleJobs map[string]map[string]jobPair

// of returns the jobs of a job's cluster, and the job's client.
func (all idleJobs) of(jobID string) (pairs map[string]jobPair, client string) {
	cluster, rest, _ := strings.Cut(strings.TrimPrefix(jobID, keeperPrefix), "-")
	if all[cluster] == nil {
		all[cluster] = map[string]jobPair{}
	}
	return all[cluster], strings.TrimSuffix(rest, guardSuffix)
}

// ofOthers reports whether a client has the jobs of a cluster other than own.
func (all idleJobs) ofOthers(own, client string) bool {
	for cluster, pairs := range all {
		if cluster != own && slices.ContainsFunc(pairs[client].jobs, func(j *api.JobListStub) bool { return !j.Stop }) {
			return true
		}
	}
	return false
}

func (s *Scaler) listJobs(ctx context.Context) (idleJobs, error) {
	all := idleJobs{}
	jobs, _, err := s.Nomad.Jobs().List(
		(&api.QueryOptions{Namespace: api.AllNamespacesNamespace, Prefix: keeperPrefix}).WithContext(ctx))
	if err != nil || len(jobs) == 0 && !s.Enabled() { // a guard can outlive its job
		return all, err
	}
	for _, j := range jobs {
		if IsKeeper(j.ID) {
			pairs, client := all.of(j.ID)
			pairs[client] = jobPair{jobs: append(pairs[client].jobs, j)}
		}
	}
	allocs, _, err := s.Nomad.Allocations().List((&api.QueryOptions{
		Namespace: api.AllNamespacesNamespace, Params: map[string]string{"task_states": "false"},
		Filter: fmt.Sprintf(`JobID matches %q and ClientStatus matches "^(pending|running)$"`, "^"+keeperPrefix),
	}).WithContext(ctx))
	for _, a := range allocs {
		pairs, _ := all.of(a.JobID)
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
	return all, err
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
	all, err := s.listJobs(ctx)
	if err != nil {
		s.keepers.complete.Store(false)
		return -1, err
	}
	pairs := all[s.Cluster]
	for _, c := range clients {
		k := s.observe(c, pairs[c.ID])
		if p := s.poolOf(c.ID); p != nil {
			// The jobs of another release mean that it has data here, unless the agent denies that.
			hasData := data.has(c) || k.answer == someVolumes || all.ofOthers(s.Cluster, c.ID) && !k.emptySince(begin)
			err = errors.Join(err, s.tend(ctx, p, c, k, hasData, pairs[c.ID], begin))
		} else if s.otherScaler(c) != "" {
			err = errors.Join(err, s.makeWay(ctx, c, k, pairs[c.ID], scrapeDelay))
		}
	}
	// Nomad places these jobs when their client returns.
	for _, p := range s.scaling {
		for _, id := range data.Forgotten(p.Config.Name, s.knows) {
			err = errors.Join(err, s.keep(ctx, p, nomadclients.ClientInfo{ID: id}, pairs[id]))
		}
	}
	for id := range pairs {
		err = errors.Join(err, s.removeUnneeded(ctx, id, all, data, begin))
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
		ask := !data.has(c)
		if s.poolOf(c.ID) == nil {
			s.keepers.with(c.ID, func(k *keeper) { ask = k.hasJobs && s.otherScaler(c) != "" })
		}
		if !ask {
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

// observe records the jobs of a client, and returns a copy of its state.
func (s *Scaler) observe(c nomadclients.ClientInfo, pair jobPair) (k keeper) {
	s.keepers.with(c.ID, func(now *keeper) {
		now.hasJobs, now.placed = len(pair.jobs) > 0, pair.placed() && c.Ready()
		if now.placed {
			now.unplacedAt = time.Time{}
		} else if now.unplacedAt.IsZero() {
			now.unplacedAt = time.Now()
		}
		k = *now
	})
	return k
}

// tend does the work of a pass for one client of a pool with autoscale.
func (s *Scaler) tend(
	ctx context.Context, p *pool, c nomadclients.ClientInfo, k keeper, hasData bool, pair jobPair, begin time.Time,
) (err error) {
	if hasData {
		err = s.keep(ctx, p, c, pair)
	}
	mustStay := hasData || k.unconfirmed()
	if mustStay || c.LastDrain != nil && c.LastDrain.Status == api.DrainStatusCanceled {
		err = errors.Join(err, s.markChosen(ctx, c))
	}
	err = errors.Join(err, s.makeWay(ctx, c, k, pair, min(scrapeDelay, p.Config.Autoscale.ScaleDownAfter.Duration)))
	if c.Draining && !mustStay && !k.askedAt.Before(begin) {
		err = errors.Join(err, endIdleDrain(ctx, s.Nomad, c.ID))
	}
	return err
}

// makeWay keeps our jobs from holding up the drain of an operator. The guard stays for guardFor.
func (s *Scaler) makeWay(
	ctx context.Context, c nomadclients.ClientInfo, k keeper, pair jobPair, guardFor time.Duration,
) (err error) {
	if c.Draining && pair.keeper != nil {
		err = s.yieldToDrain((&api.QueryOptions{Namespace: pair.keeper.Namespace}).WithContext(ctx), c.ID)
	}
	for _, guard := range pair.stopped {
		// From then on, only the metric protects the client.
		if !k.unplacedAt.IsZero() && time.Since(k.unplacedAt) < guardFor {
			break
		}
		err = errors.Join(err, s.releaseGuard(ctx, guard))
	}
	return err
}

// keep maintains the jobs of a client with data.
func (s *Scaler) keep(ctx context.Context, p *pool, c nomadclients.ClientInfo, pair jobPair) error {
	var due bool
	s.keepers.with(c.ID, func(k *keeper) {
		k.hasJobs, k.neededAt, due = true, time.Now(), time.Since(k.registeredAt) > time.Minute
	})
	if !pair.registered() || due && c.Ready() && !pair.placed() { // the latter makes Nomad try again
		return s.register(ctx, p.Pool, c.ID)
	}
	return nil
}

// removeUnneeded removes the jobs of a client if it has no data, if nobody scales it, or if the release that does has
// its own jobs there.
func (s *Scaler) removeUnneeded(ctx context.Context, id string, all idleJobs, data Data, begin time.Time) (err error) {
	c, known := s.Clients.Client(id)
	pair, scales, grace := all[s.Cluster][id], s.poolOf(id) != nil, keeperGrace
	needsAnswer := scales
	if other := s.otherScaler(c); other != "" && !(all[other][id].registered() && all[other][id].placed()) {
		needsAnswer = true
	}
	if !known || scales && len(c.HostVolumes) > 0 {
		grace = max(grace, s.OrphanGuard) // only etcd knows about this data
	}
	s.keepers.with(id, func(k *keeper) {
		if !known {
			if k.hasJobs = len(pair.jobs) > 0; len(data.byClient[id]) > 0 {
				k.neededAt = time.Now()
			}
		}
		if k.holds > 0 || data.changing || time.Since(k.neededAt) < grace || needsAnswer && !k.emptySince(begin) {
			return
		}
		for _, j := range pair.jobs {
			_, _, failed := s.Nomad.Jobs().DeregisterOpts(j.ID, &api.DeregisterOptions{Purge: true, NoShutdownDelay: true},
				(&api.WriteOptions{Namespace: j.Namespace}).WithContext(ctx))
			err = errors.Join(err, failed)
		}
		k.hasJobs, k.registeredAt = err != nil, time.Time{}
	})
	return err
}
