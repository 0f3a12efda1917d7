package agent

import (
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// serveStop stops the containers of an allocation in order, in the background. They do not start again.
func (r *runs) serveStop(w http.ResponseWriter, q *http.Request) {
	p, err := podOf(q)
	ms, parseErr := strconv.ParseInt(q.URL.Query().Get(agentapi.DeadlineParam), 10, 64)
	if err := errors.Join(err, parseErr); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if err := r.Dir.BlockStarts(p.allocation); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if q.URL.Query().Get(agentapi.StartsOnlyParam) == "true" {
		return
	}
	r.mu.Lock()
	r.stopping[p.allocation] = time.UnixMilli(ms)
	r.mu.Unlock()
	go r.Lifecycle.Stop(p.allocation, time.UnixMilli(ms))
}

// serveDeadline stores the time at which a pod's activeDeadlineSeconds expires. The agent stops the pod at that time,
// even if nomad-kubelet is down.
func (r *runs) serveDeadline(w http.ResponseWriter, q *http.Request) {
	var deadline podtime.Deadline
	p, err := podOf(q)
	if err := errors.Join(err, readRequest(q, &deadline)); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if err := r.Dir.WriteDeadline(p.allocation, deadline); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	r.scheduleStop(p.allocation)
}

// scheduleStop sets a timer that stops the containers of an allocation at the stored deadline, if there is one. If
// the allocation is being stopped, it also stops a container that has just started.
func (r *runs) scheduleStop(allocation string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if deadline, ok := r.stopping[allocation]; ok {
		go r.Lifecycle.Stop(allocation, deadline)
	}
	r.cancelStopLocked(allocation)
	d, err := r.Dir.Deadline(allocation)
	if err != nil {
		r.Log.Warn("reading pod deadline failed", "allocation", allocation, "error", err)
	}
	if !d.Stop.IsZero() {
		r.stops[allocation] = time.AfterFunc(time.Until(d.Stop), func() {
			<-r.loaded // wait until all containers are known, to stop them in the right order
			r.Lifecycle.Stop(allocation, d.Kill)
		})
	}
}

func (r *runs) cancelStopLocked(allocation string) {
	if timer := r.stops[allocation]; timer != nil {
		timer.Stop()
		delete(r.stops, allocation)
	}
}
