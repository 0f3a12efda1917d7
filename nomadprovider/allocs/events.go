package allocs

import (
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadstream"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func (c *Cache) handle(ev nomadstream.Event) {
	var err error
	switch ev.Topic {
	case api.TopicAllocation:
		err = c.handleAlloc(ev)
	case api.TopicEvaluation:
		err = c.handleEval(ev)
	case api.TopicJob:
		err = c.handleJob(ev)
	}
	if err != nil {
		c.log.Error("reading a Nomad event failed", "error", err)
	}
}

// relevant reports whether an allocation or evaluation event might belong to a job of this Kubernetes cluster. It
// looks for the job ID in ev.FilterKeys, so that the caller does not need to decode the events of other jobs.
func (c *Cache) relevant(ev nomadstream.Event) bool {
	if len(ev.FilterKeys) == 0 {
		return true
	}
	for _, k := range ev.FilterKeys {
		if _, ok := c.key(k); ok {
			return true
		}
	}
	return false
}

func (c *Cache) handleAlloc(ev nomadstream.Event) error {
	if !c.relevant(ev) {
		return nil
	}
	a, err := ev.Allocation()
	if err != nil || a == nil {
		return err
	}
	k, ok := c.key(a.JobID)
	if !ok {
		return nil
	}
	if ev.Type == "AllocationUpdated" { // in some other event types, ModifyTime is old
		metrics.EventLag.Observe(max(0, time.Since(time.Unix(0, a.ModifyTime)).Seconds()))
	}
	c.updateExisting(k, func(e *Entry) bool { return e.putAlloc(a) })
	return nil
}

// These values of Event.Type mean that a job was stopped or purged (nomad/structs/event.go). The cache reads them from
// the Evaluation topic, because some Nomad versions do not report a purge on the Job topic.
const (
	typeDeregistered      = "JobDeregistered"
	typeBatchDeregistered = "JobBatchDeregistered"
)

func (c *Cache) handleEval(ev nomadstream.Event) error {
	if !c.relevant(ev) {
		return nil
	}
	v, err := ev.Evaluation()
	if err != nil || v == nil {
		return err
	}
	k, ok := c.key(v.JobID)
	if !ok {
		return nil
	}
	if ev.Type == typeDeregistered || ev.Type == typeBatchDeregistered {
		c.deregistered(k, ev.Index)
		return nil
	}
	m := v.FailedTGAllocs[translate.GroupName]
	if m == nil {
		return nil
	}
	c.updateExisting(k, func(e *Entry) bool { return !ofFormerJob(v, e.Job) && e.setUnplaced(m) })
	return nil
}

// ofFormerJob reports whether an evaluation was made for a purged job with the same ID. Nomad can still update it.
func ofFormerJob(v *api.Evaluation, j Job) bool {
	return v.JobModifyIndex != 0 && v.JobModifyIndex < j.CreateIndex
}

// setUnplaced stores the reason why Nomad cannot place the job, and reports whether the entry has changed. It does
// nothing while the job has an active allocation.
func (e *Entry) setUnplaced(m *api.AllocationMetric) bool {
	for _, a := range e.Allocs {
		if !a.ClientTerminalStatus() {
			return false
		}
	}
	reason := translate.UnplacedReason(m)
	changed := e.Unplaced != reason
	e.Unplaced, e.Failure = reason, m
	return changed
}

func (c *Cache) handleJob(ev nomadstream.Event) error {
	k, ok := c.key(ev.Key)
	if !ok {
		return nil
	}
	j, err := ev.Job()
	if err != nil || j == nil {
		return err
	}
	if j.Deleted {
		c.deregistered(k, ev.Index)
		return nil
	}
	c.update(k, func(e *Entry) bool { return e.putJob(fromJobStub(j)) })
	return nil
}

func (e *Entry) putJob(j Job) bool {
	if j.ModifyIndex < e.Job.ModifyIndex {
		return false
	}
	changed := e.Job.Stopped != j.Stopped || e.Job.ID != j.ID
	if e.Job.CreateIndex < j.CreateIndex {
		e.Unplaced, e.Failure = "", nil
	}
	e.Job = j
	return changed
}

func fromJobStub(j *nomadstream.JobStub) Job {
	return Job{ID: j.ID, Name: j.Name, Namespace: j.Namespace, Stopped: j.Stop, CreateIndex: j.CreateIndex,
		ModifyIndex: j.ModifyIndex, Layout: translate.JobLayout(j.Meta), Admission: j.Meta[admission.Meta]}
}
