package agent

import (
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podsandbox"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// sandboxLinger is how long a sandbox outlasts its containers, so that the kernel can send what they have written.
const sandboxLinger = 2 * time.Second

// sandboxes ties the namespaces of pods without a pause container to their containers. They begin with the inputs. They
// end when no container runs or may start, and at the latest with the allocation.
type sandboxes struct {
	podsandbox.Manager
	runs *runs
	log  hclog.Logger
}

func newSandboxes(r *runs) *sandboxes {
	s := &sandboxes{runs: r, log: r.Log}
	s.Manager = podsandbox.Manager{Runs: r.Dir, Allocations: r.Allocations, NomadFiles: r.Nomad.Files, Changed: s.changed}
	return s
}

// begin has the namespaces of a pod created, if its inputs ask for them. It reports whether it has a sandbox.
func (s *sandboxes) begin(allocation string) bool {
	s.runs.mu.Lock()
	defer s.runs.mu.Unlock()
	for name, c := range s.runs.containers {
		if podruns.Allocation(name) == allocation {
			s.readyLocked(allocation, c)
		}
	}
	return s.Has(allocation)
}

// readyLocked reports whether a container has the namespaces that the agent owes it. If not, it has them created.
func (s *sandboxes) readyLocked(allocation string, c *podContainer) bool {
	if c.namespaces == "" {
		return true
	}
	log, rebooted := c.Log, false
	for name, other := range s.runs.containers {
		rebooted = rebooted || other.Rebooted && podruns.Allocation(name) == allocation
	}
	s.Ensure(s.runs.ctx, podsandbox.Pod{
		Allocation: allocation, Kind: c.namespaces, Rebooted: rebooted,
		Warn: func(reason, message string) {
			s.log.Warn("a pod's sandbox is not ready", "allocation", allocation, "cause", message)
			s.runs.publish(agentapi.Change{Log: log, Event: &agentapi.Event{Warning: true, Reason: reason, Message: message}})
		},
	})
	return s.Runs.Sandbox(allocation).ID != ""
}

// changed reports the pod's address, and lets its containers start.
func (s *sandboxes) changed(allocation string) {
	for name := range s.runs.runsOf(allocation) {
		s.runs.updateKnown(name, func(*podContainer) {})
	}
	s.runs.allowStarts(s.runs.ctx, allocation)
}

// removeIfEnded removes the sandbox of a pod that has ended. Nomad keeps the allocation of such a pod for its logs.
func (s *sandboxes) removeIfEnded(allocation string) {
	ended := func() bool {
		if !s.Has(allocation) || !s.Runs.StartsBlocked(allocation) {
			return false
		}
		for _, run := range s.runs.runsOf(allocation) {
			if run.Running() {
				return false
			}
		}
		return true
	}
	if ended() {
		time.AfterFunc(sandboxLinger, func() {
			if ended() {
				s.remove(allocation)
			}
		})
	}
}

func (s *sandboxes) remove(allocation string) {
	if err := s.Remove(allocation); err != nil {
		s.log.Warn("removing a pod's sandbox failed", "allocation", allocation, "error", err)
	}
}
