package agent

import (
	"encoding/json"
	"net/http"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

func (r *runs) event(name string, e agentapi.Event) {
	r.publish(agentapi.Change{Container: name, Event: &e})
}

func (r *runs) probed(name string, a agentapi.Attempt) {
	r.publish(agentapi.Change{Container: name, Attempts: []agentapi.Attempt{a}})
}

// publish sends a change to the current subscribers. It drops the change for a subscriber whose buffer is full.
func (r *runs) publish(change agentapi.Change) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.containers[change.Container]; c != nil {
		change.Log = c.Log
	}
	for subscriber := range r.subscribers {
		select {
		case subscriber <- change:
		default:
		}
	}
}

// serveRuns streams container states to nomad-kubelet, one JSON object per line. It first lists all containers, and
// marks the end of the list with an empty line. After that, it sends each change.
func (r *runs) serveRuns(w http.ResponseWriter, q *http.Request) {
	control := http.NewResponseController(w)
	out := json.NewEncoder(w)
	updates := make(chan agentapi.Change, 1000)
	r.mu.Lock()
	r.subscribers[updates] = true
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		delete(r.subscribers, updates)
		r.mu.Unlock()
	}()
	sent := map[string]int{}
	for first := true; ; first = false {
		changes, changed := r.changesSince(sent)
		for _, c := range changes {
			if err := out.Encode(c); err != nil {
				return // the client has disconnected
			}
		}
		if first {
			_, _ = w.Write([]byte("\n")) // if it fails, Flush fails, too
		}
		if err := control.Flush(); err != nil {
			return
		}
		select {
		case c := <-updates:
			if err := out.Encode(c); err != nil {
				return
			}
		case <-changed:
		case <-q.Context().Done():
			return
		}
	}
}

// changesSince returns a Change for each container that has changed or was removed since the previous call. `sent`
// remembers what was already returned, so pass the same map to each call. The returned channel is closed at the next
// change.
func (r *runs) changesSince(sent map[string]int) (out []agentapi.Change, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, c := range r.containers {
		if sent[name] != c.version {
			sent[name] = c.version
			run := c.Run
			run.LostMount = r.lostMounts[podruns.Allocation(name)]
			if run.BusyClaim != "" && run.NextStart.Problem == "" {
				run.NextStart.Problem, run.NextStart.Message = claimProblem(run.BusyClaim), run.BusyClaim
			}
			if stamp, ok := r.stamps.Load(podruns.Allocation(name)); ok {
				run.Files = stamp.(agentapi.Stamp)
			}
			out = append(out, agentapi.Change{Container: name, Log: run.Log, Run: &run})
		}
	}
	// Report the exit of an init container before the start of the next container.
	slices.SortFunc(out, func(a, b agentapi.Change) int { return a.Run.Started.Compare(b.Run.Started) })
	for name := range sent {
		if r.containers[name] == nil {
			delete(sent, name)
			out = append(out, agentapi.Change{Container: name})
		}
	}
	return out, r.changed
}
