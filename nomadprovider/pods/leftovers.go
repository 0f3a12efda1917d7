package pods

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// The cleanup of a deleted pod follows Nomad's events. But Nomad can skip events, and it can commit a registration
// after the request has failed. So the controller remembers deleted pods, and asks Nomad until their jobs are gone.

const (
	// leftoverInterval is the time between two checks of a deleted pod. Usually, the first one finds no job.
	leftoverInterval = 10 * time.Second
	// lateCommit is how long the checks go on for a pod whose job has not appeared.
	lateCommit = 2 * passTimeout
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

// expectNoJob records that a pod is deleted for certain.
func (c *Controller) expectNoJob(uid types.UID, namespace string) {
	_, registered := c.jobs.Get(uid)
	l := &c.guard.leftovers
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
		case !pod.gone && age >= leftoverInterval/2:
			due[uid] = pod
		}
	}
	return due
}

// watchLeftovers checks the deleted pods until ctx ends.
func (c *Controller) watchLeftovers(ctx context.Context) {
	tick := time.NewTicker(leftoverInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			c.checkLeftovers(ctx)
		}
	}
}

// checkLeftovers reads the jobs of deleted pods into the cache, which requeues the pods that still have one.
func (c *Controller) checkLeftovers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leftoverInterval)
	defer cancel()
	l := &c.guard.leftovers
	for uid, pod := range l.due(c.Clock.Now()) {
		found, err := c.jobs.Refresh(ctx, pod.namespace, uid)
		if err != nil {
			c.Log.Debug("checking the jobs of deleted pods failed, retrying", "error", err)
			return
		}
		restored := c.pods.get(uid) != nil // from a backup of etcd
		if found && !restored && c.Clock.Since(pod.since) >= leftoverInterval {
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
func (c *Controller) purgeEnded(ctx context.Context, uid types.UID) {
	entry, _ := c.jobs.Get(uid)
	entry = c.observer.withConfirmedEnds(entry)
	for _, job := range append(slices.Collect(maps.Values(entry.Ephemeral)), entry) {
		if !job.Job.Stopped || !c.observer.endMissed(live(job)) {
			continue
		}
		c.Log.Info("purging a job whose end Nomad has missed", "job", job.Job.ID)
		if err := c.jobs.Delete(ctx, job.Job); err != nil {
			c.Log.Warn("purging a job failed, retrying", "job", job.Job.ID, "error", err)
			continue
		}
		for _, a := range job.Allocs { // only now, because the next attempt would have needed their records
			c.jobs.Collect(ctx, job.Job, a)
		}
	}
}
