package allocs

import (
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/admission"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadstream"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func (c *Cache) handle(s *namespaceSync, ev nomadstream.Event) {
	var ch *change
	var err error
	switch ev.Topic {
	case api.TopicAllocation:
		ch, err = c.handleAlloc(s, ev)
	case api.TopicEvaluation:
		ch, err = c.handleEval(ev)
	case api.TopicJob:
		ch, err = c.handleJob(ev)
	}
	if err != nil {
		c.log.Error("reading a Nomad event failed", "error", err)
	}
	c.applyAll(func() []change {
		if ev.Topic == api.TopicJob {
			s.index = max(s.index, ev.Index)
		}
		if ch == nil || !s.journal.Add(ev.Index, *ch) {
			return nil
		}
		return []change{*ch}
	})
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

func (c *Cache) handleAlloc(s *namespaceSync, ev nomadstream.Event) (*change, error) {
	if !c.relevant(ev) {
		return nil, nil
	}
	a, err := ev.Allocation()
	if err != nil || a == nil {
		return nil, err
	}
	k, ok := c.key(a.JobID)
	if !ok {
		return nil, nil
	}
	// In some other event types, ModifyTime is old. So it is in the events that a new stream repeats.
	if at := time.Unix(0, a.ModifyTime); ev.Type == "AllocationUpdated" && at.After(s.begun) {
		metrics.EventLag.Observe(max(0, time.Since(at).Seconds()))
	}
	a = trimmed(a)
	return &change{k, func(e *Entry) bool { return e.putAlloc(a) }}, nil
}

// These values of Event.Type mean that a job was stopped or purged (nomad/structs/event.go). The cache reads them from
// the Evaluation topic, because some Nomad versions do not report a purge on the Job topic.
const (
	typeDeregistered      = "JobDeregistered"
	typeBatchDeregistered = "JobBatchDeregistered"
)

func (c *Cache) handleEval(ev nomadstream.Event) (*change, error) {
	if !c.relevant(ev) {
		return nil, nil
	}
	v, err := ev.Evaluation()
	if err != nil || v == nil {
		return nil, err
	}
	k, ok := c.key(v.JobID)
	if !ok {
		return nil, nil
	}
	if ev.Type == typeDeregistered || ev.Type == typeBatchDeregistered {
		// A stop also updates the job, and that update arrives first. Without such an update, the job was deleted.
		return new(deletion(k, ev.Index)), nil
	}
	m := v.FailedTGAllocs[translate.GroupName]
	if m == nil {
		return nil, nil
	}
	index := ev.Index
	return &change{k, func(e *Entry) bool { return !ofFormerJob(v, e.Job) && e.setUnplaced(m, index) }}, nil
}

// ofFormerJob reports whether an evaluation was made for a purged job with the same ID. Nomad can still update it.
func ofFormerJob(v *api.Evaluation, j Job) bool {
	return v.JobModifyIndex != 0 && v.JobModifyIndex < j.CreateIndex
}

// setUnplaced stores the reason why Nomad cannot place the job, and reports whether the entry has changed. It does
// nothing while the job has an active allocation, or one that is newer than the evaluation at the index.
func (e *Entry) setUnplaced(m *api.AllocationMetric, index uint64) bool {
	for _, a := range e.Allocs {
		if !a.ClientTerminalStatus() || a.CreateIndex > index {
			return false
		}
	}
	reason := translate.UnplacedReason(m)
	changed := e.Unplaced != reason
	e.Unplaced, e.Failure = reason, m
	return changed
}

func (c *Cache) handleJob(ev nomadstream.Event) (*change, error) {
	k, ok := c.key(ev.Key)
	if !ok {
		return nil, nil
	}
	j, err := ev.Job()
	if err != nil || j == nil {
		return nil, err
	}
	if j.Deleted {
		return new(deletion(k, ev.Index)), nil
	}
	job := fromJobStub(j)
	return &change{k, func(e *Entry) bool { return e.putJob(job) }}, nil
}

func (e *Entry) putJob(j Job) bool {
	if j.ModifyIndex < e.Job.ModifyIndex {
		return false
	}
	changed := e.Job.Stopped != j.Stopped || e.Job.ID != j.ID
	if e.Job.CreateIndex < j.CreateIndex {
		e.Unplaced, e.Failure, changed = "", nil, true
		e.Allocs = slices.DeleteFunc(e.Allocs, func(a *api.Allocation) bool { return a.CreateIndex < j.CreateIndex })
	}
	e.Job = j
	return changed
}

func fromJobStub(j *nomadstream.JobStub) Job {
	return Job{ID: j.ID, Name: j.Name, Namespace: j.Namespace, Stopped: j.Stop, CreateIndex: j.CreateIndex,
		ModifyIndex: j.ModifyIndex, Layout: translate.JobLayout(j.Meta), Admission: j.Meta[admission.Meta]}
}
