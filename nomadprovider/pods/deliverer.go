package pods

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podevents"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/jobs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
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

// deliverer sends the agent what the containers of a pod need: their inputs, files, mounts and deadline.
type deliverer struct {
	clock    clock.WithTicker
	log      hclog.Logger
	recorder record.EventRecorder
	cluster  string
	jobs     *jobs.Jobs
	status   *status.Writer
	pods     *podCache
	queue    *queue
	marks    *perpod.Map[pass.Marks]
	observer *observer
	agents   podagents.Agents
	sent     *podagents.Sent
	claims   *podclaims.Keeper
	objects  *projection.Objects
	writer   *projection.Writer
	once     *podevents.Recorder
	services corelisters.ServiceLister

	projections perpod.Map[projected]
	files       perpod.Map[files]
	annotated   perpod.Map[map[string]string] // the annotations that it has seen

	// encoding limits the bytes of large file lists that exist at the same time.
	encoding *share.Semaphore
	// runCtx is the context of [Controller.Run]. It is for work that outlasts a reconcile pass: watching a pod's ConfigMaps, Secrets
	// and claims, and sending the files of a VM.
	runCtx context.Context
	// transfers are the running transfers of VM files.
	transfers sync.WaitGroup
}

func (dv *deliverer) forget(uid types.UID) {
	if cancel := dv.files.Get(uid).cancel; cancel != nil {
		cancel()
	}
	dv.projections.Forget(uid)
	dv.files.Forget(uid)
	dv.annotated.Forget(uid)
}

func (dv *deliverer) markDirty(uid types.UID) {
	dv.projections.Update(uid, func(s *projected) { s.dirty = true })
}

// syncProjection updates the Nomad Variable and the volume files of a running pod. It does this only in these cases:
//   - The pod's metadata, or an object that the pod refers to (such as a Secret), has changed.
//   - A token must be replaced.
//   - nomad-kubelet has just started.
//   - The agent needs the files, for example because it has just connected.
//   - A container waits for a start, and so for the current Services and image.
func (dv *deliverer) syncProjection(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	defer func(p *pass.Pass) { p.Marks.Image = dv.marks.Get(p.Pod.UID).Image }(p) // a download may have begun
	p = p.WithAddresses()
	target := filesTarget(p)
	var was projected
	dv.projections.Update(p.Pod.UID, func(s *projected) { was = *s; s.dirty = false })
	items, left := was.items, max(0, was.refreshAt.Sub(dv.clock.Now()))
	due := was.dirty || !was.once || !was.refreshAt.IsZero() && left == 0 ||
		target != "" && (!dv.sentTo(p).Files || p.AwaitsInputs()) ||
		dv.needsMounts(p) && dv.claims.Mounts.Due(forClaims(p))
	if !due {
		return left, nil
	}
	retry := func(err error) (time.Duration, error) {
		dv.markDirty(p.Pod.UID)
		return 0, err
	}
	dv.recordIgnored(p)
	in, ready, err := dv.inputs(p)
	if err != nil {
		return retry(err)
	}
	if !ready {
		dv.queue.backlog.keep(p.Pod.UID)
		return retry(nil) // c.objects requeues the pod when it has read the pod's objects
	}
	if err := dv.sendMounts(ctx, p, in); err != nil { // before the files, some of which a VM has in its volumes
		dv.once.FailedMount(p.Pod, err.Error())
		dv.markDirty(p.Pod.UID)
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
		dv.once.FailedMount(p.Pod, missing.Error())
		if volumes == nil {
			dv.markDirty(p.Pod.UID) // a start or another image can end the wait
		}
	default:
		return retry(err)
	}
	job := p.Entry.Job
	refreshAfter, err := dv.jobs.WriteVariable(ctx, dv.writer, job.Namespace, job.ID, p.Pod, items, mode)
	if errors.As(err, &missing) {
		return 0, nil
	}
	if err != nil {
		return retry(err)
	}
	next, err := dv.sendFiles(ctx, p, volumes)
	if err != nil && !errors.As(err, &missing) {
		return retry(err)
	}
	refreshAfter = sooner(refreshAfter, next)
	dv.markProjected(p.Pod.UID, items, refreshAfter)
	return refreshAfter, nil
}

// markProjected records that the pod's Nomad Variable is up to date. `items` lists what the Nomad Variable holds, such
// as entries of Secrets. The next refresh is due after refreshAfter; 0 schedules no refresh.
func (dv *deliverer) markProjected(uid types.UID, items []translate.Item, refreshAfter time.Duration) {
	dv.projections.Update(uid, func(s *projected) {
		s.once, s.items, s.refreshAt = true, items, time.Time{}
		if refreshAfter > 0 {
			s.refreshAt = dv.clock.Now().Add(refreshAfter)
		}
	})
}

const reasonIgnored = "AnnotationIgnored"

// recordIgnored records an event for each change of annotations that has no effect.
func (dv *deliverer) recordIgnored(p *pass.Pass) {
	seen := dv.annotated.Swap(p.Pod.UID, annotations.Free.Replace(p.Current.Annotations, nil))
	if names := p.Admitted.Ignored(p.Current, seen); len(names) > 0 {
		dv.recorder.Eventf(p.Pod, corev1.EventTypeWarning, reasonIgnored,
			"The change of %s has no effect on this pod: recreate the pod", pass.Truncate(strings.Join(names, ", "), 800))
	}
}

// startOver makes the pod's next job get its Variable and its files anew.
func (dv *deliverer) startOver(uid types.UID) { dv.projections.Forget(uid) }

// sentTo returns what the agent has got for the pod's allocation.
func (dv *deliverer) sentTo(p *pass.Pass) podagents.Record { return dv.sent.Get(p.Pod.UID, p.Alloc.ID) }

// needsMounts reports whether the pod's allocation can use volumes that the agent mounts.
func (dv *deliverer) needsMounts(p *pass.Pass) bool {
	return len(p.Admitted.Mounts) > 0 && dv.claims.Mounts.Wanted(forClaims(p))
}

// sendMounts sends the pod's reservation and its volumes to the agent, unless it has them.
func (dv *deliverer) sendMounts(ctx context.Context, p *pass.Pass, in translate.Inputs) error {
	if filesTarget(p) != "" {
		if err := dv.claims.Tell(ctx, forClaims(p), p.AgentPod()); err != nil {
			return err
		}
	}
	if !dv.needsMounts(p) {
		return nil
	}
	request := p.Admitted.MountRequest(p.Pod, in)
	dv.objects.AddMountSecrets(dv.runCtx, p.Pod, request.Volumes)
	return dv.claims.Mounts.Send(ctx, forClaims(p), p.AgentPod(), request)
}
