package cleanup

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// The cleanup of a deleted pod follows Nomad's events. But Nomad can skip events, and it can commit a registration
// after the request has failed. So the controller remembers deleted pods, and asks Nomad until their jobs are gone.

const (
	// Interval is the time between two checks of a deleted pod. Usually, the first one finds no job.
	Interval = 10 * time.Second
	// lateCommit is how long the checks go on for a pod whose job has not appeared.
	lateCommit = 2 * pass.Timeout
	// deletionMemory is how long a job that appears after its pod's deletion is known to be no orphan. It is longer
	// than the time between two lists of all jobs.
	deletionMemory = 5 * time.Minute
)

// leftovers has the pods that no longer exist, and whose jobs must go.
type leftovers struct {
	mu   sync.Mutex
	pods map[types.UID]*leftover
}

type leftover struct {
	namespace string // in Nomad
	since     time.Time
	// hadJob is false if a registration may still be on its way.
	hadJob bool
	// gone is true if Nomad has confirmed that it has no job.
	gone bool
}

// ExpectNoJob records that a pod is deleted for certain.
func (c *Cleaner) ExpectNoJob(uid types.UID, namespace string) {
	_, registered := c.Jobs.Get(uid)
	l := &c.leftovers
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pods == nil {
		l.pods = map[types.UID]*leftover{}
	}
	if old := l.pods[uid]; old == nil || old.gone {
		l.pods[uid] = &leftover{namespace: namespace, since: c.Clock.Now(), hadJob: registered}
	}
}

func (l *leftovers) has(uid types.UID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pods[uid] != nil
}

// due returns the pods to check, and forgets the old ones.
func (l *leftovers) due(now time.Time) map[types.UID]*leftover {
	l.mu.Lock()
	defer l.mu.Unlock()
	due := map[types.UID]*leftover{}
	for uid, pod := range l.pods {
		switch age := now.Sub(pod.since); {
		case pod.gone && age > deletionMemory:
			delete(l.pods, uid)
		case !pod.gone && age >= Interval/2:
			due[uid] = pod
		}
	}
	return due
}

// WatchLeftovers checks the deleted pods until ctx ends.
func (c *Cleaner) WatchLeftovers(ctx context.Context) {
	tick := time.NewTicker(Interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			c.CheckLeftovers(ctx)
		}
	}
}

// CheckLeftovers reads the jobs of deleted pods into the cache, which requeues the pods that still have one.
func (c *Cleaner) CheckLeftovers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, Interval)
	defer cancel()
	l := &c.leftovers
	for uid, pod := range l.due(c.Clock.Now()) {
		found, err := c.Jobs.Refresh(ctx, pod.namespace, uid)
		if err != nil {
			c.Log.Debug("checking the jobs of deleted pods failed, retrying", "error", err)
			return
		}
		restored := c.Pod(uid) != nil // from a backup of etcd
		if found && !restored && c.Clock.Since(pod.since) >= Interval {
			c.purgeEnded(ctx, uid)
		}
		l.mu.Lock()
		pod.gone = !found && (pod.hadJob || c.Clock.Since(pod.since) > lateCommit)
		if restored {
			delete(l.pods, uid)
		}
		l.mu.Unlock()
	}
}

// purgeEnded purges the stopped jobs of a deleted pod whose end Nomad has missed.
func (c *Cleaner) purgeEnded(ctx context.Context, uid types.UID) {
	entry, _ := c.Jobs.Get(uid)
	entry = c.WithConfirmedEnds(entry)
	for _, job := range append(slices.Collect(maps.Values(entry.Ephemeral)), entry) {
		if !job.Job.Stopped || !c.EndMissed(podview.Live(job)) {
			continue
		}
		c.Log.Info("purging a job whose end Nomad has missed", "job", job.Job.ID)
		if err := c.Jobs.Delete(ctx, job.Job); err != nil {
			c.Log.Warn("purging a job failed, retrying", "job", job.Job.ID, "error", err)
			continue
		}
		for _, a := range job.Allocs { // only now, because the next attempt would have needed their records
			c.Jobs.Collect(ctx, job.Job, a)
		}
	}
}
