package pods

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// deletion is what [Controller.cleanUp] needs to know of a pod whose deletion the watch has reported.
type deletion struct {
	deleted, forced, hadEphemeral bool
	namespace, driver             string // in Nomad
	pod                           *corev1.Pod
}

func (c *Controller) markDeleted(pod *corev1.Pod) {
	namespace := c.pods.profile(pod).Namespace
	c.expectNoJob(pod.UID, namespace)
	c.deletions.Swap(pod.UID, deletion{
		deleted: true, forced: pass.DeletedByForce(pod), hadEphemeral: len(pod.Spec.EphemeralContainers) > 0,
		namespace: namespace, driver: c.observer.driver(pod), pod: pod,
	})
}

// cleanUp stops and purges the jobs of a pod that no longer exists, and deletes their Variables.
func (c *Controller) cleanUp(
	ctx context.Context, uid types.UID, entry allocs.Entry, registered bool,
) (time.Duration, error) {
	s := c.deletions.Get(uid)
	if !registered && len(entry.Ephemeral) == 0 {
		if _, held := c.Ledger.Get(uid); held {
			c.objects.Release(uid)
			return 0, nil
		}
		// Delete the Variables even though the job is gone. Nomad garbage-collects stopped jobs, but not their
		// Variables.
		if s.deleted {
			job := allocs.Job{ID: translate.JobID(c.Cluster, uid), Namespace: s.namespace}
			if err := c.jobs.DeleteVariables(ctx, job); err != nil {
				return 0, err
			}
		}
		if s.hadEphemeral {
			if err := c.jobs.DeleteEphemeralVariables(ctx, s.namespace, uid); err != nil {
				return 0, err
			}
		}
		c.forget(uid)
		return 0, nil
	}
	if !s.deleted {
		wait, err := c.checkOrphan(ctx, uid, entry)
		if err != nil || wait > 0 {
			return wait, err
		}
	}
	if c.placer.keepsRoom(s.pod, entry, true) {
		return holdPoll, nil
	}
	var forAgent time.Duration
	if s.forced {
		forAgent = c.stopper.endForced(ctx, uid, entry)
	}
	if registered && forAgent <= 0 {
		if err := c.jobs.Stop(ctx, entry.Job); err != nil {
			return 0, err
		}
	}
	if err := c.jobs.StopEphemeral(ctx, entry); err != nil || forAgent > 0 {
		return max(forAgent, 0), err
	}
	if left := liveAll(entry); len(left) > 0 {
		if s.forced {
			return c.stopper.killForced(ctx, uid, s.driver, left), nil
		}
		return 0, nil // the pod is requeued when the allocations end
	}
	if !c.claims.Mounts.Unmounted(uid, entry) {
		return 0, nil
	}
	for _, job := range entry.Ephemeral {
		if err := c.jobs.Purge(ctx, job); err != nil {
			return 0, err
		}
	}
	if !registered {
		return 0, nil // Nomad's event for the last purged job requeues the pod
	}
	if s.hadEphemeral {
		// Delete the remaining Variables of ephemeral containers. The controller writes a Variable before it registers
		// the job, so a Variable can exist without a job.
		if err := c.jobs.DeleteEphemeralVariables(ctx, entry.Job.Namespace, uid); err != nil {
			return 0, err
		}
	}
	if err := c.jobs.Purge(ctx, entry); err != nil {
		return 0, err
	}
	c.forget(uid)
	return 0, nil
}

// findLeftoverVariables finds Variables whose pod and job were both deleted while nomad-kubelet was down. It enqueues
// the UIDs of these pods, so that cleanUp deletes the Variables.
func (c *Controller) findLeftoverVariables(ctx context.Context) error {
	for _, namespace := range c.pods.namespaces {
		ids, err := c.jobs.WithVariables(ctx, namespace)
		for _, id := range ids {
			uid, ephemeral, ok := translate.Owner(c.Cluster, id)
			entry, registered := c.jobs.Get(uid)
			if !ok || registered || len(entry.Ephemeral) > 0 || c.pods.get(uid) != nil {
				continue
			}
			c.deletions.Update(uid, func(s *deletion) {
				s.deleted, s.namespace = true, namespace
				s.hadEphemeral = s.hadEphemeral || ephemeral != ""
			})
			c.queue.Add(uid)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
