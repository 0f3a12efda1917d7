package autoscale

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The Nomad Autoscaler removes only clients without allocations. So each client with data has an idle job, its keeper.
// That also works while nomad-kubelet is down. If the Autoscaler has chosen the client just before, its drain has no
// deadline and waits for the keeper.

const (
	keeperInterval = 5 * time.Second
	// keeperGrace is how long a keeper outlasts its reason. A new directory gets its PersistentVolume within this time.
	keeperGrace = 90 * time.Second
	// settleTime is how long a drain can take to begin after the Autoscaler has found a client empty.
	settleTime = 2 * time.Second
	// placementTimeout limits the wait for the allocation of a keeper.
	placementTimeout = 10 * time.Second
)

// KeeperPrefix returns the start of the job IDs of a cluster's keepers. The rest is the ID of the client.
func KeeperPrefix(cluster string) string { return keeperPrefix + cluster + "-" }

const keeperPrefix = "nomad-kubelet-keep-"

// IsKeeper reports whether a job is a keeper, of any cluster.
func IsKeeper(jobID string) bool { return strings.HasPrefix(jobID, keeperPrefix) }

func keeperJob(cluster, client string, n translate.NodeProfile) *api.Job {
	job := translate.GrowthJob(&corev1.Pod{}, client, podsize.Reservation{}, translate.Inputs{Cluster: cluster, Node: n})
	id := KeeperPrefix(cluster) + client
	job.ID, job.Name = &id, &id
	job.UI.Description = "Keeps autoscalers from removing a client that has the data of a PersistentVolume."
	return job
}

var keeperSize = sync.OnceValue(func() size {
	return podSize(&corev1.Pod{}, keeperJob("", "", translate.NodeProfile{}))
})

type keepers struct {
	// complete is true if the last pass has left no client with data without a job.
	complete atomic.Bool
	// mu is also held while a job is removed.
	mu       sync.Mutex
	byClient map[string]*keeper
}

type keeper struct {
	// holds counts the calls of [Scaler.Protect] that are not released.
	holds    int
	neededAt time.Time
	// settled is the allocation for which settleTime has passed.
	settled      string
	registeredAt time.Time
}

// with calls f with the lock.
func (all *keepers) with(client string, f func(*keeper)) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byClient[client] == nil {
		all.byClient[client] = &keeper{neededAt: time.Now()}
	}
	f(all.byClient[client])
}

// Protect keeps the autoscaler from removing a client, or fails if that is too late. Call it before data arrives on the
// client, and call release afterwards. It does nothing for the clients of other pools.
func (s *Scaler) Protect(ctx context.Context, client string) (release func(), err error) {
	if s.Enabled() && !s.Clients.Synced() {
		return nil, errUninformed
	}
	p := s.poolOf(client)
	if p == nil {
		return func() {}, nil
	}
	s.keepers.with(client, func(k *keeper) { k.holds++ })
	release = func() { s.keepers.with(client, func(k *keeper) { k.holds, k.neededAt = k.holds-1, time.Now() }) }
	if err := s.awaitKeeper(ctx, p, client); err != nil {
		release()
		return nil, fmt.Errorf("protect the client from the autoscaler: %w", err)
	}
	return release, nil
}

func (s *Scaler) awaitKeeper(ctx context.Context, p *pool, client string) error {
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

func (s *Scaler) register(ctx context.Context, p *pool, client string) error {
	w := (&api.WriteOptions{Namespace: p.Config.Namespace}).WithContext(ctx)
	_, _, err := s.Nomad.Jobs().Register(keeperJob(s.Cluster, client, p.Profile()), w)
	s.keepers.with(client, func(k *keeper) { k.registeredAt = time.Now() })
	return err
}

// runKeepers reconciles the keepers until ctx ends, or until there can be none.
func (s *Scaler) runKeepers(ctx context.Context) {
	for pause := interval; timeutil.Sleep(ctx, pause); {
		if healthy, _, _ := s.Clients.Healthy(); !healthy || s.Enabled() && !s.objects.synced.Load() {
			continue
		}
		pause = keeperInterval
		pass, cancel := context.WithTimeout(ctx, time.Minute)
		jobs, err := s.reconcileKeepers(pass)
		cancel()
		if s.keepers.complete.Store(err == nil); !s.Enabled() && jobs == 0 {
			return
		} else if err != nil && ctx.Err() == nil {
			s.Log.Warn("protecting the clients with data failed, retrying", "error", err)
		}
	}
}

// reconcileKeepers returns the number of jobs that it has found.
func (s *Scaler) reconcileKeepers(ctx context.Context) (int, error) {
	prefix := KeeperPrefix(s.Cluster)
	list, _, err := s.Nomad.Jobs().List(
		(&api.QueryOptions{Namespace: api.AllNamespacesNamespace, Prefix: prefix}).WithContext(ctx))
	if err != nil {
		return 0, err
	}
	jobs := map[string]*api.JobListStub{}
	for _, j := range list {
		if client, ok := strings.CutPrefix(j.ID, prefix); ok {
			jobs[client] = j
		}
	}
	var data Data
	if s.Enabled() {
		data = s.data()
	}
	for _, c := range s.Clients.List() {
		switch p := s.poolOf(c.ID); {
		case p == nil:
		case len(data.On(c.ID, maps.Keys(c.HostVolumes))) > 0:
			err = cmp.Or(s.keep(ctx, p, c, jobs[c.ID]), err)
		case c.Draining:
			if err := endIdleDrain(ctx, s.Nomad, c.ID); err != nil && ctx.Err() == nil {
				s.Log.Warn("checking a drain failed, retrying", "client", c.Name, "error", err)
			}
		}
	}
	for client, j := range jobs {
		s.keepers.with(client, func(k *keeper) {
			if k.holds == 0 && !data.changing && time.Since(k.neededAt) > keeperGrace {
				_, _, failed := s.Nomad.Jobs().Deregister(j.ID, true, (&api.WriteOptions{Namespace: j.Namespace}).WithContext(ctx))
				err = cmp.Or(err, failed)
				delete(s.keepers.byClient, client)
			}
		})
	}
	return len(jobs), err
}

// keep maintains the keeper of a client with data. job is nil if there is none.
func (s *Scaler) keep(ctx context.Context, p *pool, c nomadclients.ClientInfo, job *api.JobListStub) error {
	var due bool
	s.keepers.with(c.ID, func(k *keeper) { k.neededAt, due = time.Now(), time.Since(k.registeredAt) > time.Minute })
	if job == nil || job.Stop {
		return s.register(ctx, p, c.ID)
	}
	if c.Draining {
		return s.yieldToDrain((&api.QueryOptions{Namespace: job.Namespace}).WithContext(ctx), c.ID)
	}
	if sum := job.JobSummary; due && c.Ready() && sum != nil && sum.Summary[translate.GroupName].Running == 0 {
		return s.register(ctx, p, c.ID) // makes Nomad try again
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
