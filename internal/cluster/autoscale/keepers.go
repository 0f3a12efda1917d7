package autoscale

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// settleTime is how long a drain can take to begin after the Autoscaler has found a client empty.
	settleTime = 2 * time.Second
	// placementTimeout limits the wait for the allocation of a keeper.
	placementTimeout = 10 * time.Second
	// ScaledMeta tells other releases that a client is in a pool with autoscale. Its value is the cluster that has set it.
	ScaledMeta = "nomad_kubelet_autoscale"
)

type keepers struct {
	// complete is true if the last pass has looked at each client.
	complete atomic.Bool
	// registered is set with each registration. Without autoscale, only that makes a pass necessary.
	registered atomic.Bool
	// mu is also held while a job is removed.
	mu       sync.Mutex
	byClient map[string]*keeper
}

// answer is what an agent has last said about its volumes.
type answer int

const (
	noAnswer answer = iota
	// cannotTell is the answer of an agent that is too old.
	cannotTell
	noVolumes
	someVolumes
)

// keeper is the state of one client.
type keeper struct {
	// holds counts the calls of [Scaler.Protect] that are not released.
	holds    int
	neededAt time.Time
	// settled is the allocation for which settleTime has passed.
	settled      string
	registeredAt time.Time

	answer  answer
	askedAt time.Time
	// hasJobs and placed are from the last pass. unplacedAt is when a pass first missed the protection, or zero.
	hasJobs, placed bool
	unplacedAt      time.Time
}

// empty reports whether the agent has found no volume since the jobs were last needed.
func (k *keeper) empty() bool { return k.answer == noVolumes && !k.askedAt.Before(k.neededAt) }

// emptySince also requires an answer that is not older than t. Another release may have added a volume since the last.
func (k *keeper) emptySince(t time.Time) bool { return k.empty() && !k.askedAt.Before(t) }

// unconfirmed reports whether the jobs may be the only record of the client's data.
func (k *keeper) unconfirmed() bool { return k.hasJobs && !k.empty() }

// with calls f with the lock.
func (all *keepers) with(client string, f func(*keeper)) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byClient[client] == nil {
		all.byClient[client] = &keeper{neededAt: time.Now()}
	}
	f(all.byClient[client])
}

// risk is how safe a client is from the Autoscaler.
type risk struct {
	// data is true if the client has data, or has had some and has not confirmed that it is gone.
	data bool
	// exposed is true if the client may have data, and lacks a job or is about to lose it. Nomad places a job only after
	// the client is ready and eligible again, and the Autoscaler can be faster. So the pool must not shrink.
	exposed bool
}

func (s *Scaler) riskOf(c nomadclients.ClientInfo, data Data) (r risk) {
	s.keepers.with(c.ID, func(k *keeper) {
		r.data = data.has(c) || k.answer == someVolumes || k.unconfirmed()
		if c.Ready() {
			r.exposed = !k.placed && (r.data || k.answer == noAnswer)
		} else {
			r.exposed, k.placed = r.data, false // until a pass has seen the client ready again
		}
	})
	return r
}

// Protect keeps the autoscaler from removing a client, or fails if that is too late. Call it before data arrives on the
// client, and call release afterwards. It does nothing for a client that no release scales. If another release does,
// the jobs last until that one has its own, or the agent finds no volume.
func (s *Scaler) Protect(ctx context.Context, client string) (release func(), err error) {
	if s == nil {
		return func() {}, nil
	}
	if s.Enabled() && !s.Clients.Synced() {
		return nil, errUninformed
	}
	p, scaled := s.scaledPool(client)
	if !scaled {
		return func() {}, nil
	}
	s.keepers.with(client, func(k *keeper) { k.holds++ })
	if err := s.awaitKeeper(ctx, p, client); err != nil {
		s.keepers.with(client, func(k *keeper) { k.holds-- })
		return nil, fmt.Errorf("protect the client from the autoscaler: %w", err)
	}
	return func() { s.keepers.with(client, func(k *keeper) { k.holds, k.neededAt = k.holds-1, time.Now() }) }, nil
}

// scaledPool returns our virtual node for a client that any release scales.
func (s *Scaler) scaledPool(client string) (Pool, bool) {
	if p := s.poolOf(client); p != nil {
		return p.Pool, true
	}
	if c, _ := s.Clients.Client(client); c.Meta[ScaledMeta] != "" {
		if i := slices.IndexFunc(s.Pools, func(p Pool) bool { return p.InPool(c) }); i >= 0 {
			return s.Pools[i], true
		}
	}
	return Pool{}, false
}

// otherScaler returns the cluster ID of another release that scales a client, or "".
func (s *Scaler) otherScaler(c nomadclients.ClientInfo) string {
	if mark := c.Meta[ScaledMeta]; mark != s.Cluster {
		return mark
	}
	return ""
}

func (s *Scaler) awaitKeeper(ctx context.Context, p Pool, client string) error {
	q := (&api.QueryOptions{Namespace: p.Config.Namespace}).WithContext(ctx)
	checkOpen := func() error {
		node, _, err := s.Nomad.Nodes().Info(client, q)
		if err == nil && (node.DrainStrategy != nil || node.SchedulingEligibility != api.NodeSchedulingEligible) {
			return errors.New("it is drained or ineligible, so it may be removed")
		}
		return err
	}
	if err := checkOpen(); err != nil {
		return err
	}
	if err := s.checkEvictsNothing(q, p, client); err != nil {
		return err
	}
	if err := s.register(ctx, p, client); err != nil {
		return err
	}
	for deadline := time.Now().Add(placementTimeout); ; timeutil.Sleep(ctx, 100*time.Millisecond) {
		alloc, err := s.allocation(q, client)
		switch {
		case err != nil:
			return err
		case alloc != "":
			var settled bool
			s.keepers.with(client, func(k *keeper) { settled = k.settled == alloc })
			if !settled && timeutil.Sleep(ctx, settleTime) {
				s.keepers.with(client, func(k *keeper) { k.settled = alloc })
			}
			return checkOpen()
		case time.Now().After(deadline):
			return fmt.Errorf("its job is not placed: run nomad job status %s%s", KeeperPrefix(s.Cluster), client)
		}
	}
}

// checkEvictsNothing keeps the author of a claim from evicting jobs through the keeper and the guard, which do not have
// the nomadPriority of the pods.
func (s *Scaler) checkEvictsNothing(q *api.QueryOptions, p Pool, client string) error {
	if p.Config.NomadPriority == nil {
		return nil
	}
	if alloc, err := s.allocation(q, client); alloc != "" || err != nil {
		return err
	}
	both := keeperJob(s.Cluster, client, p.Profile())
	both.Priority, both.TaskGroups[0].Count = new(config.PreemptionGap), new(2)
	plan, _, err := s.Nomad.Jobs().Plan(both, false, (&api.WriteOptions{Namespace: q.Namespace}).WithContext(q.Context()))
	if err == nil && len(plan.FailedTGAllocs) > 0 {
		return errors.New("its jobs do not fit: " + translate.UnplacedReason(plan.FailedTGAllocs[translate.GroupName]))
	}
	return err
}

// allocation returns the ID of the active allocation of a keeper, or "".
func (s *Scaler) allocation(q *api.QueryOptions, client string) (string, error) {
	list, _, err := s.Nomad.Jobs().Allocations(KeeperPrefix(s.Cluster)+client, false, q)
	for _, a := range list {
		if a.DesiredStatus == api.AllocDesiredStatusRun &&
			(a.ClientStatus == api.AllocClientStatusRunning || a.ClientStatus == api.AllocClientStatusPending) {
			return a.ID, nil
		}
	}
	return "", err
}

func (s *Scaler) register(ctx context.Context, p Pool, client string) error {
	defer s.keepers.registered.Store(true)
	s.keepers.with(client, func(k *keeper) { k.registeredAt = time.Now() })
	w := (&api.WriteOptions{Namespace: p.Config.Namespace}).WithContext(ctx)
	for _, job := range Jobs(s.Cluster, client, p.Profile()) {
		if _, _, err := s.Nomad.Jobs().Register(job, w); err != nil {
			return err
		}
	}
	return nil
}

// yieldToDrain lets the drain of an operator end before its deadline. The client stays ineligible afterwards, and the
// Autoscaler does not choose such clients. The job stays, so Nomad places it as soon as the client is eligible.
func (s *Scaler) yieldToDrain(q *api.QueryOptions, client string) error {
	node, _, err := s.Nomad.Nodes().Info(client, q)
	if err != nil || node.DrainStrategy == nil || Endless(node.DrainStrategy) {
		return err
	}
	alloc, err := s.allocation(q, client)
	if alloc != "" {
		_, err = s.Nomad.Allocations().Stop(&api.Allocation{ID: alloc}, q)
	}
	return err
}
