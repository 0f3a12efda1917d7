package pods

import (
	"context"
	"fmt"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// A pod is admitted once, when it gets its job. The job has the record of that; see package admission.

const reasonIgnored = "AnnotationIgnored"

// jobRecord is the record of the job with a CreateIndex.
type jobRecord struct {
	admission.Record
	job   uint64
	known bool
}

// loadRecord reads the record of a job once. That costs a request only for the job of an earlier release.
func (c *Controller) loadRecord(ctx context.Context, pod *corev1.Pod, job allocs.Job) error {
	if r := c.admissions.Get(pod.UID); r.known && r.job == job.CreateIndex {
		return nil
	}
	r, err := admission.Parse(job.Admission)
	if job.Admission == "" {
		var stored *api.Job
		stored, err = c.jobs.Read(ctx, job.Namespace, job.ID)
		if err == nil {
			r = admission.FromJob(pod, new(c.pods.profile(pod)), stored)
		}
	}
	switch {
	case err == nil:
		c.admissions.Swap(pod.UID, jobRecord{r, job.CreateIndex, true})
	case !connect.NotFound(err) || pod.DeletionTimestamp == nil && !finished(pod): // nothing is left to keep up
		return fmt.Errorf("read job %s: %w", job.ID, err)
	}
	return nil
}

// admitted returns what a pod was admitted with, or what it would be admitted with now. The latter also applies to the
// job of an earlier release before its first pass.
func (c *Controller) admitted(pod *corev1.Pod, job allocs.Job) admission.Record {
	last := c.admissions.Get(pod.UID) // its job may have been purged
	if last.known && last.job == job.CreateIndex {
		return last.Record
	}
	if r, err := admission.Parse(job.Admission); err == nil {
		return r
	}
	if last.known {
		pod = last.Pod(pod) // a job that replaces another one keeps its annotations
	}
	return admission.New(pod, new(c.pods.profile(pod)))
}

// recordIgnored records an event for each change of annotations that has no effect.
func (c *Controller) recordIgnored(p *pass.Pass) {
	seen := c.annotated.Swap(p.Pod.UID, annotations.Free.Replace(p.Current.Annotations, nil))
	if names := p.Admitted.Ignored(p.Current, seen); len(names) > 0 {
		c.Recorder.Eventf(p.Pod, corev1.EventTypeWarning, reasonIgnored,
			"The change of %s has no effect on this pod: recreate the pod", pass.Truncate(strings.Join(names, ", "), 800))
	}
}
