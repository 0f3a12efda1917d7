package agent

import (
	"encoding/json"
	"net/http"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/refusal"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

func (r *runs) event(name string, e agentapi.Event) {
	r.publish(agentapi.Change{Container: name, Event: &e})
}

func (r *runs) probed(name string, a agentapi.Attempt) {
	r.publish(agentapi.Change{Container: name, Attempts: []agentapi.Attempt{a}})
}

// namespaceEvents is how many changes of a namespace can wait for a subscriber. All together get twice as many.
const namespaceEvents = 1000

// subscriber is the buffer of events and probe results for one connection.
type subscriber struct {
	room    *share.Semaphore
	waiting chan buffered
}

type buffered struct {
	change  agentapi.Change
	release func()
}

func newSubscriber() *subscriber {
	return &subscriber{share.NewSemaphore(2*namespaceEvents, namespaceEvents), make(chan buffered, 2*namespaceEvents)}
}

// publish sends a change to the current subscribers. It drops the change if its namespace has no room in the buffer.
func (r *runs) publish(change agentapi.Change) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.containers[change.Container]; c != nil {
		change.Log = c.Log
	}
	for s := range r.subscribers {
		if release, ok := s.room.TryAcquire(tenant.OfLog(change.Log), 1); ok {
			s.waiting <- buffered{change, release}
		}
	}
}

// serveRuns streams container states to nomad-kubelet, one JSON object per line. It first lists all containers, and
// marks the end of the list with an empty line. After that, it sends each change.
func (r *runs) serveRuns(w http.ResponseWriter, q *http.Request) {
	control := http.NewResponseController(w)
	out := json.NewEncoder(w)
	updates := newSubscriber()
	r.mu.Lock()
	r.subscribers[updates] = true
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		delete(r.subscribers, updates)
		r.mu.Unlock()
	}()
	sent, reserved := map[string]int{}, map[string]bool{}
	for first := true; ; first = false {
		changes, changed := r.changesSince(sent)
		for _, c := range changes {
			r.addReservation(&c, reserved)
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
		case b := <-updates.waiting:
			b.release()
			if err := out.Encode(b.change); err != nil {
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
			run.PodAddress = r.sandboxes.Address(podruns.Allocation(name))
			run.Expiry = r.deadlines[podruns.Allocation(name)].Stop
			if run.BusyClaim != "" && run.NextStart.Problem == "" {
				run.NextStart.Problem, run.NextStart.Message = refusalProblem(run.BusyClaim), run.BusyClaim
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

// refusalProblem returns the kubelet's reason for a container that the runtime has refused to create.
func refusalProblem(message string) agentapi.Problem {
	if refusal.OfConfig(message) {
		return agentapi.ProblemConfig
	}
	return "CreateContainerError"
}
