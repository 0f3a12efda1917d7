package pods

import (
	"context"
	"errors"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/projection"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// projected is the state of the job's Nomad Variable and of the pod's files.
type projected struct {
	once      bool             // this process has brought them up to date
	dirty     bool             // they might be out of date
	items     []translate.Item // the keys of the Variable, and the source of each value
	refreshAt time.Time        // of the next update, for example to replace a token
}

func (c *Controller) markDirty(uid types.UID) {
	c.projections.Update(uid, func(s *projected) { s.dirty = true })
}

// syncProjection updates the Nomad Variable and the volume files of a running pod. It does this only in these cases:
//   - The pod's metadata, or an object that the pod refers to (such as a Secret), has changed.
//   - A token must be replaced.
//   - nomad-kubelet has just started.
//   - The agent needs the files, for example because it has just connected.
//   - A container waits for a start, and so for the current Services and image.
func (c *Controller) syncProjection(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	defer func(p *pass.Pass) { p.Marks.Image = c.marks.Get(p.Pod.UID).Image }(p) // a download may have begun
	p = p.WithAddresses()
	target := filesTarget(p)
	var was projected
	c.projections.Update(p.Pod.UID, func(s *projected) { was = *s; s.dirty = false })
	items, left := was.items, max(0, was.refreshAt.Sub(c.Clock.Now()))
	due := was.dirty || !was.once || !was.refreshAt.IsZero() && left == 0 ||
		target != "" && (!c.sentTo(p).Files || p.AwaitsInputs()) ||
		c.needsMounts(p) && c.claims.Mounts.Due(forClaims(p))
	if !due {
		return left, nil
	}
	retry := func(err error) (time.Duration, error) {
		c.markDirty(p.Pod.UID)
		return 0, err
	}
	c.recordIgnored(p)
	in, ready, err := c.inputs(p)
	if err != nil {
		return retry(err)
	}
	if !ready {
		c.queue.backlog.keep(p.Pod.UID)
		return retry(nil) // c.objects requeues the pod when it has read the pod's objects
	}
	if err := c.sendMounts(ctx, p, in); err != nil { // before the files, some of which a VM has in its volumes
		c.once.FailedMount(p.Pod, err.Error())
		c.markDirty(p.Pod.UID)
		return filesRetry, nil
	}
	result, err := p.Admitted.Upkeep(p.Pod, in)
	var missing *translate.MissingError
	// If a ConfigMap or Secret is missing, the running pod keeps its old values, as on a kubelet. Still update
	// everything else. Otherwise the service account token, which is also in a volume, would expire.
	mode := projection.Partial
	var volumes *translate.Files
	switch {
	case err == nil:
		items, volumes, mode = result.Items, result.Files, projection.Complete
	case errors.As(err, &missing):
		if p.AnyStarted() {
			volumes = missing.Files
		}
		c.once.FailedMount(p.Pod, missing.Error())
		if volumes == nil {
			c.markDirty(p.Pod.UID) // a start or another image can end the wait
		}
	default:
		return retry(err)
	}
	job := p.Entry.Job
	refreshAfter, err := c.jobs.WriteVariable(ctx, c.writer, job.Namespace, job.ID, p.Pod, items, mode)
	if errors.As(err, &missing) {
		return 0, nil
	}
	if err != nil {
		return retry(err)
	}
	next, err := c.sendFiles(ctx, p, volumes)
	if err != nil && !errors.As(err, &missing) {
		return retry(err)
	}
	refreshAfter = sooner(refreshAfter, next)
	c.markProjected(p.Pod.UID, items, refreshAfter)
	return refreshAfter, nil
}

// markProjected records that the pod's Nomad Variable is up to date. `items` lists what the Nomad Variable holds, such
// as entries of Secrets. The next refresh is due after refreshAfter; 0 schedules no refresh.
func (c *Controller) markProjected(uid types.UID, items []translate.Item, refreshAfter time.Duration) {
	c.projections.Update(uid, func(s *projected) {
		s.once, s.items, s.refreshAt = true, items, time.Time{}
		if refreshAfter > 0 {
			s.refreshAt = c.Clock.Now().Add(refreshAfter)
		}
	})
}

const reasonIgnored = "AnnotationIgnored"

// recordIgnored records an event for each change of annotations that has no effect.
func (c *Controller) recordIgnored(p *pass.Pass) {
	seen := c.annotated.Swap(p.Pod.UID, annotations.Free.Replace(p.Current.Annotations, nil))
	if names := p.Admitted.Ignored(p.Current, seen); len(names) > 0 {
		c.Recorder.Eventf(p.Pod, corev1.EventTypeWarning, reasonIgnored,
			"The change of %s has no effect on this pod: recreate the pod", pass.Truncate(strings.Join(names, ", "), 800))
	}
}
