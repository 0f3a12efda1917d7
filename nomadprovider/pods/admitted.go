package pods

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
)

// A pod is admitted once, when it gets its job. The job has the record of that; see package admission.

// jobRecord is the record of the job with a CreateIndex.
type jobRecord struct {
	admission.Record
	job   uint64
	known bool
}

// loadRecord reads the record of a job once. That costs a request only for the job of an earlier release.
func (ob *observer) loadRecord(ctx context.Context, pod *corev1.Pod, job allocs.Job) error {
	if r := ob.admissions.Get(pod.UID); r.known && r.job == job.CreateIndex {
		return nil
	}
	r, err := admission.Parse(job.Admission)
	if job.Admission == "" {
		var stored *api.Job
		stored, err = ob.jobs.Read(ctx, job.Namespace, job.ID)
		if err == nil {
			r = admission.FromJob(pod, new(ob.pods.profile(pod)), stored)
		}
	}
	switch {
	case err == nil:
		ob.admissions.Swap(pod.UID, jobRecord{r, job.CreateIndex, true})
	case !connect.NotFound(err) || pod.DeletionTimestamp == nil && !finished(pod): // nothing is left to keep up
		return fmt.Errorf("read job %s: %w", job.ID, err)
	}
	return nil
}

// admitted returns what a pod was admitted with, or what it would be admitted with now. The latter also applies to the
// job of an earlier release before its first pass.
func (ob *observer) admitted(pod *corev1.Pod, job allocs.Job) admission.Record {
	last := ob.admissions.Get(pod.UID) // its job may have been purged
	if last.known && last.job == job.CreateIndex {
		return last.Record
	}
	if r, err := admission.Parse(job.Admission); err == nil {
		return r
	}
	if last.known {
		pod = last.Pod(pod) // a job that replaces another one keeps its annotations
	}
	return admission.New(pod, new(ob.pods.profile(pod)))
}

// driver returns the Nomad task driver of a pod's containers.
func (ob *observer) driver(pod *corev1.Pod) string {
	entry, _ := ob.jobs.Get(pod.UID)
	return ob.admitted(pod, entry.Job).Driver
}

// keptAddress returns the address that a VM was admitted with. Without a job, only the pod's status has it.
func (ob *observer) keptAddress(pod *corev1.Pod) netip.Addr {
	entry, registered := ob.jobs.Get(pod.UID)
	if a, _ := netip.ParseAddr(pod.Status.PodIP); !registered && vmaddress.Valid(a) && podaddress.Claim(pod) != "" {
		return a
	}
	return ob.admitted(pod, entry.Job).Address
}
