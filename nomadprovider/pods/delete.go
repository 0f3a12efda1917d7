package pods

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// terminate stops the containers of a pod that is being deleted. When they have exited, it reports the final status and
// removes the pod.
func (c *Controller) terminate(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	if !p.Registered {
		return 0, c.removePod(ctx, p, p.Pod.Status)
	}
	if p.Alloc == nil {
		if err := c.stopJob(ctx, p.Entry.Job); err != nil {
			return 0, err
		}
		return c.terminateUnplaced(ctx, p)
	}
	requeueAfter, err := c.endContainers(ctx, p, podview.GracePeriod(p.Pod))
	_ = c.readOutputs(ctx, p) // a missing message must not delay the deletion
	facts := p.Facts()
	status := translate.Status(p.Pod, p.Alloc, facts)
	if err == nil && len(liveAll(p.Entry)) == 0 || c.endOverdue(ctx, p) {
		return 0, c.removePod(ctx, p, translate.FinalStatus(p.Pod, status, facts))
	}
	if _, delay, _ := p.StatusView(); delay > 0 {
		return sooner(requeueAfter, delay), err
	}
	return requeueAfter, errors.Join(err, c.patchStatus(ctx, p, status))
}

// terminateUnplaced removes a terminating pod that Nomad has not placed. The cache can lag behind Nomad. So
// terminateUnplaced first asks Nomad directly, and keeps the pod if its job has an allocation.
func (c *Controller) terminateUnplaced(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	job := p.Entry.Job
	q := (&api.QueryOptions{Namespace: job.Namespace}).WithContext(ctx)
	stubs, _, err := c.Nomad.Jobs().Allocations(job.ID, true, q)
	if err != nil && !connect.NotFound(err) {
		return 0, fmt.Errorf("list the allocations of job %s: %w", job.ID, err)
	}
	for _, a := range stubs {
		// Nomad still lists the allocations of a job that this one has replaced. The cache never gets them.
		if a.CreateIndex > job.CreateIndex || !(&api.Allocation{ClientStatus: a.ClientStatus}).ClientTerminalStatus() {
			return time.Second, nil
		}
	}
	return 0, c.removePod(ctx, p, p.Pod.Status)
}

// removePod reports the last status and removes the pod from the API server. That status always has a terminal phase,
// because the Job controller may wait for one (pkg/kubelet/status/status_manager.go, TerminatePod).
func (c *Controller) removePod(ctx context.Context, p *pass.Pass, last corev1.PodStatus) error {
	pod := p.Pod
	if last.Phase != corev1.PodSucceeded && last.Phase != corev1.PodFailed {
		last = translate.FinalStatus(pod, last, p.Facts())
	}
	if err := c.patchStatus(ctx, p, last); err != nil {
		return err
	}
	if !c.claims.Mounts.Unmounted(pod.UID, p.Entry) {
		return nil
	}
	return c.deletePod(ctx, pod, new(int64(0)))
}

// stopJob stops a job, unless it is already stopped. It does not purge the job, so the logs stay.
//
// Call stopJob even if the allocation has ended. Nomad 1.7.6 and older could otherwise run the job again
// (hashicorp/nomad#19564).
func (c *Controller) stopJob(ctx context.Context, job allocs.Job) error {
	uid, _ := translate.PodUID(c.Cluster, job.ID)
	if entry, _ := c.jobs.Get(uid); job.Stopped || c.claims.AnchorsClient(uid, entry) {
		return nil
	}
	w := (&api.WriteOptions{Namespace: job.Namespace}).WithContext(ctx)
	if _, _, err := c.Nomad.Jobs().Deregister(job.ID, false, w); err != nil && !connect.NotFound(err) {
		return fmt.Errorf("stop job %s: %w", job.ID, err)
	}
	return nil
}

// deletion is what [Controller.cleanUp] needs to know of a pod whose deletion the watch has reported.
type deletion struct {
	deleted, forced, hadEphemeral bool
	namespace, driver             string // in Nomad
	pod                           *corev1.Pod
}

func (c *Controller) markDeleted(pod *corev1.Pod) {
	namespace := c.profile(pod).Namespace
	c.expectNoJob(pod.UID, namespace)
	c.deletions.swap(pod.UID, deletion{
		deleted: true, forced: pass.DeletedByForce(pod), hadEphemeral: len(pod.Spec.EphemeralContainers) > 0,
		namespace: namespace, driver: c.driver(pod), pod: pod,
	})
}

// cleanUp stops and purges the jobs of a pod that no longer exists, and deletes their Variables.
func (c *Controller) cleanUp(
	ctx context.Context, uid types.UID, entry allocs.Entry, registered bool,
) (time.Duration, error) {
	s := c.deletions.get(uid)
	prefix := translate.EphemeralJobPrefix(c.Cluster, uid)
	if !registered && len(entry.Ephemeral) == 0 {
		if _, held := c.Ledger.Get(uid); held {
			c.objects.Release(uid)
			return 0, nil
		}
		// Delete the Variables even though the job is gone. Nomad garbage-collects stopped jobs, but not their
		// Variables.
		if s.deleted {
			job := allocs.Job{ID: translate.JobID(c.Cluster, uid), Namespace: s.namespace}
			if err := c.deleteVariables(ctx, job); err != nil {
				return 0, err
			}
		}
		if s.hadEphemeral {
			if err := c.deleteVariablesOf(ctx, s.namespace, prefix, anyJob); err != nil {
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
	if (sharing{c}).keepsRoom(s.pod, entry, true) {
		return holdPoll, nil
	}
	var forAgent time.Duration
	if s.forced {
		forAgent = c.endForced(ctx, uid, entry)
	}
	if registered && forAgent <= 0 {
		if err := c.stopJob(ctx, entry.Job); err != nil {
			return 0, err
		}
	}
	if err := c.stopEphemeral(ctx, entry); err != nil || forAgent > 0 {
		return max(forAgent, 0), err
	}
	if left := liveAll(entry); len(left) > 0 {
		if s.forced {
			return c.killForced(ctx, uid, s.driver, left), nil
		}
		return 0, nil // the pod is requeued when the allocations end
	}
	if !c.claims.Mounts.Unmounted(uid, entry) {
		return 0, nil
	}
	for _, job := range entry.Ephemeral {
		if err := c.purge(ctx, job); err != nil {
			return 0, err
		}
	}
	if !registered {
		return 0, nil // Nomad's event for the last purged job requeues the pod
	}
	if s.hadEphemeral {
		// Delete the remaining Variables of ephemeral containers. The controller writes a Variable before it registers
		// the job, so a Variable can exist without a job.
		if err := c.deleteVariablesOf(ctx, entry.Job.Namespace, prefix, anyJob); err != nil {
			return 0, err
		}
	}
	if err := c.purge(ctx, entry); err != nil {
		return 0, err
	}
	c.forget(uid)
	return 0, nil
}

// collectTimeout is how long to wait for a Nomad client to delete an allocation.
const collectTimeout = 5 * time.Second

// purge deletes a job and its Variables. It also deletes the job's allocations, including their files, volumes and
// logs. The allocations must have ended.
func (c *Controller) purge(ctx context.Context, entry allocs.Entry) error {
	for _, a := range entry.Allocs {
		c.collect(ctx, entry.Job, a)
	}
	return c.deleteJob(ctx, entry.Job)
}

// deleteJob deletes a job and its Variables.
func (c *Controller) deleteJob(ctx context.Context, job allocs.Job) error {
	if err := c.deleteVariables(ctx, job); err != nil {
		return err
	}
	w := (&api.WriteOptions{Namespace: job.Namespace}).WithContext(ctx)
	if _, _, err := c.Nomad.Jobs().Deregister(job.ID, true, w); err != nil && !connect.NotFound(err) {
		return fmt.Errorf("purge job %s: %w", job.ID, err)
	}
	return nil
}

// collect asks the Nomad client to delete an allocation's files now. Nomad's own garbage collection can come hours
// later.
func (c *Controller) collect(ctx context.Context, job allocs.Job, a *api.Allocation) {
	if client, gone := c.Fleet.Client(a.NodeID); gone || fleet.Unreachable(client) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	q := (&api.QueryOptions{Namespace: job.Namespace}).WithContext(ctx)
	if _, err := c.Nomad.Raw().Query("/v1/client/allocation/"+url.PathEscape(a.ID)+"/gc", &struct{}{}, q); err != nil {
		c.Log.Debug("deleting an allocation failed, Nomad collects it later", "allocation", a.ID, "error", err)
	}
}

func (c *Controller) deleteVariables(ctx context.Context, job allocs.Job) error {
	return c.deleteVariablesOf(ctx, job.Namespace, job.ID, func(id string) bool { return id == job.ID })
}

func anyJob(string) bool { return true }

// deleteVariablesOf deletes the Variables of all jobs with the given ID prefix. The callback can narrow the selection,
// for example to exactly one job.
func (c *Controller) deleteVariablesOf(
	ctx context.Context, namespace, prefix string, match func(jobID string) bool,
) error {
	q := (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
	w := (&api.WriteOptions{Namespace: namespace}).WithContext(ctx)
	vars, _, err := c.Nomad.Variables().PrefixList(translate.VariablePath(prefix), q)
	if err != nil {
		return fmt.Errorf("list the Variables of job %s: %w", prefix, err)
	}
	for _, v := range vars {
		if !match(jobOf(v.Path)) {
			continue
		}
		if _, err := c.Nomad.Variables().Delete(v.Path, w); err != nil {
			return fmt.Errorf("delete Variable %s: %w", v.Path, err)
		}
	}
	return nil
}

// jobOf returns the ID of the job that a Variable belongs to.
func jobOf(path string) string {
	return strings.TrimPrefix(path, translate.VariablePath(""))
}

// findLeftoverVariables finds Variables whose pod and job were both deleted while nomad-kubelet was down. It enqueues
// the UIDs of these pods, so that cleanUp deletes the Variables.
func (c *Controller) findLeftoverVariables(ctx context.Context) error {
	for _, namespace := range c.namespaces {
		for _, prefix := range translate.JobIDPrefixes(c.Cluster) {
			if err := c.findLeftoverVariablesIn(ctx, namespace, translate.VariablePath(prefix)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *Controller) findLeftoverVariablesIn(ctx context.Context, namespace, prefix string) error {
	q := (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
	vars, _, err := c.Nomad.Variables().PrefixList(prefix, q)
	if err != nil {
		return fmt.Errorf("list Variables below %s: %w", prefix, err)
	}
	for _, v := range vars {
		uid, ephemeral, ok := translate.Owner(c.Cluster, jobOf(v.Path))
		entry, registered := c.jobs.Get(uid)
		if !ok || registered || len(entry.Ephemeral) > 0 || c.pod(uid) != nil {
			continue
		}
		c.deletions.update(uid, func(s *deletion) {
			s.deleted, s.namespace = true, namespace
			s.hadEphemeral = s.hadEphemeral || ephemeral != ""
		})
		c.enqueue(uid)
	}
	return nil
}
