package agent

import (
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// The agent owns the grace period of a pod. The period begins when the agent learns that the pod must end. Its end is
// stored, and only ever becomes earlier. So requests can be repeated, and either side can restart.

// serveStop stops the containers of an allocation in order, in the background. They do not start again.
func (r *runs) serveStop(w http.ResponseWriter, q *http.Request) {
	p, err := podOf(q)
	ms, parseErr := strconv.ParseInt(q.URL.Query().Get(agentapi.DeadlineParam), 10, 64)
	grace, leftErr := podtime.Left(q.URL.Query(), time.UnixMilli(ms))
	if err := errors.Join(err, parseErr, leftErr); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if err := r.Dir.BlockStarts(p.allocation); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	r.sandboxes.removeIfEnded(p.allocation)
	if q.URL.Query().Get(agentapi.StartsOnlyParam) != "true" {
		r.beginGrace(p.allocation, grace)
	}
}

// beginGrace begins the grace period of an allocation, or shortens it.
func (r *runs) beginGrace(allocation string, grace time.Duration) {
	err := r.updateDeadline(allocation, func(d *podtime.Deadline) {
		d.End = podtime.Earlier(d.End, time.Now().Add(grace))
	})
	if err != nil { // the containers stop in any case
		r.Log.Warn("storing the end of a grace period failed", "allocation", allocation, "error", err)
	}
}

// serveDeadline stores the time at which a pod's activeDeadlineSeconds expires. The agent stops the pod at that time,
// even if nomad-kubelet is down.
func (r *runs) serveDeadline(w http.ResponseWriter, q *http.Request) {
	var sent podtime.Deadline
	p, err := podOf(q)
	readErr := readRequest(q, &sent)
	left, leftErr := podtime.Left(q.URL.Query(), sent.Stop)
	if err := errors.Join(err, readErr, leftErr); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	err = r.updateDeadline(p.allocation, func(d *podtime.Deadline) {
		d.Stop = podtime.Earlier(d.Stop, time.Now().Add(left)) // Kubernetes lets nobody extend it
		d.Kill = d.Stop.Add(sent.Kill.Sub(sent.Stop))
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// updateDeadline changes the deadline of an allocation, stores it, and acts on it.
func (r *runs) updateDeadline(allocation string, change func(*podtime.Deadline)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	d := r.deadlineLocked(allocation)
	change(&d)
	r.deadlines[allocation] = d
	err := r.Dir.WriteDeadline(allocation, d)
	r.scheduleStopLocked(allocation)
	return err
}

// deadlineLocked returns the deadline of an allocation, which an earlier agent may have stored.
func (r *runs) deadlineLocked(allocation string) podtime.Deadline {
	d, known := r.deadlines[allocation]
	if !known {
		var err error
		if d, err = r.Dir.Deadline(allocation); err != nil {
			r.Log.Warn("reading pod deadline failed", "allocation", allocation, "error", err)
		}
		r.deadlines[allocation] = d
	}
	return d
}

// graceEnd returns the end of an allocation's grace period, or zero if it has not begun.
func (r *runs) graceEnd(allocation string) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.deadlines[allocation].End
}

// scheduleStop stops the containers of an allocation if its grace period has begun, or else sets the timer for its
// activeDeadlineSeconds. Call it for each container that has started.
func (r *runs) scheduleStop(allocation string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.scheduleStopLocked(allocation)
}

func (r *runs) scheduleStopLocked(allocation string) {
	r.cancelStopLocked(allocation)
	d := r.deadlineLocked(allocation)
	if !d.End.IsZero() {
		go func() {
			<-r.loaded // wait until all containers and VMs are known, to stop them in the right order
			r.Lifecycle.Stop(allocation, d.End)
		}()
	}
	if !d.Stop.IsZero() && d.End.IsZero() {
		r.stops[allocation] = time.AfterFunc(time.Until(d.Stop), func() { r.beginGrace(allocation, d.Kill.Sub(d.Stop)) })
	}
}

func (r *runs) cancelStopLocked(allocation string) {
	if timer := r.stops[allocation]; timer != nil {
		timer.Stop()
		delete(r.stops, allocation)
	}
}
