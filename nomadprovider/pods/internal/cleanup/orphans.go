package cleanup

import (
	"context"
	"fmt"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// An orphan is a job whose pod is missing, although the controller saw no deletion. There are two causes:
//   - The pod was deleted while nomad-kubelet was down.
//   - The API server has lost data: it is new, or was restored from an old backup.
//
// The controller deletes an orphan after the API server confirms that the pod does not exist. If there are many
// orphans, the controller first logs an error and waits. This gives an administrator time to stop nomad-kubelet and
// restore the data. The configuration option orphanGuard is the length of the wait.

// fewOrphans is the largest number of orphans that the controller may delete without a delay.
// [Cleaner.GuardOrphans] has the complete rule.
const fewOrphans = 3

// orphanGuard records when the controller first saw too many jobs whose pod is missing.
type orphanGuard struct {
	since time.Time
	// orphans are the pods that the controller has waited for since then.
	orphans map[types.UID]bool
}

// checkOrphan returns how long a job without a pod must be kept, or 0 if it can be deleted now.
func (c *Cleaner) checkOrphan(ctx context.Context, uid types.UID, entry allocs.Entry) (time.Duration, error) {
	job := entry.Job
	for _, e := range entry.Ephemeral {
		if job.ID == "" {
			job = e.Job // the pod's own job no longer exists
		}
	}
	namespace, rest, ok := strings.Cut(job.Name, "/")
	name, _, _ := strings.Cut(rest, "/")
	if !ok {
		return 0, fmt.Errorf("job %s is kept: its name is %q, not <namespace>/<pod>", job.ID, job.Name)
	}
	pod, err := c.Kube.CoreV1().Pods(namespace).Get(ctx, name, metav1.GetOptions{})
	switch {
	case err == nil && pod.UID == uid:
		return time.Minute, nil // the pod is on another node, or not in the cache yet
	case err != nil && !apierrors.IsNotFound(err):
		return 0, fmt.Errorf("read pod %s/%s: %w", namespace, name, err)
	}
	if entry.Job.Stopped || c.leftovers.has(uid) {
		c.ExpectNoJob(uid, job.Namespace)
		return 0, nil
	}
	wait := c.GuardOrphans()
	if wait == 0 {
		c.ExpectNoJob(uid, job.Namespace)
	}
	return wait, nil
}

// GuardOrphans returns how much longer to keep the jobs that have no pod (orphans). It returns 0 unless the API server
// seems to have lost data. Either of these conditions indicates a loss:
//   - There are more than [fewOrphans] orphans.
//   - All jobs are orphans, and there are at least two.
func (c *Cleaner) GuardOrphans() time.Duration {
	missing, jobs := map[types.UID]bool{}, 0
	for _, uid := range c.Jobs.UIDs() {
		entry, ok := c.Jobs.Get(uid)
		if !ok || entry.Job.Stopped {
			continue
		}
		jobs++
		if !c.deletions.Get(uid).deleted && !c.leftovers.has(uid) && c.Pod(uid) == nil {
			missing[uid] = true
		}
	}
	now, orphans := c.Clock.Now(), len(missing)
	c.mu.Lock()
	defer c.mu.Unlock()
	if orphans <= fewOrphans && orphans < jobs || orphans <= 1 {
		c.guard.since = time.Time{}
		return 0
	}
	if c.guard.since.IsZero() {
		c.guard.since, c.guard.orphans = now, missing
		c.Log.Error("many jobs have no pod, keeping them for now: check that this is their API server",
			"orphans", orphans, "jobs", jobs, "until", now.Add(c.OrphanGuard).Format(time.RFC3339))
	}
	return max(c.OrphanGuard-now.Sub(c.guard.since), 0)
}

// NotOrphan records that a job has its pod again, or is stopped. When that holds for all jobs that the guard has waited
// for, the next loss starts a new delay.
func (c *Cleaner) NotOrphan(uid types.UID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if delete(c.guard.orphans, uid); len(c.guard.orphans) == 0 {
		c.guard.since = time.Time{}
	}
}

// Guarding reports whether many orphans are being kept.
func (c *Cleaner) Guarding() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Clock.Since(c.guard.since) < c.OrphanGuard
}
