// Package guest runs commands in the guest of a machine, and syncs, freezes and grows its file systems. It chooses
// between the guest program and qemu-guest-agent, and trusts neither.
package guest

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// retryPause is the pause before the next try to reach a guest.
const retryPause = time.Second

// A Guest is the operating system in one qemu process.
type Guest struct {
	machine *machine.Machine
	agent   Agent
	// link is nil if the machine has no port for the guest program.
	link *link
	// usesAgent is true after the event about qemu-guest-agent.
	usesAgent atomic.Bool
}

// New returns the guest of a machine. Call [Guest.Connect].
func New(m *machine.Machine) *Guest {
	g := &Guest{machine: m, agent: Agent{Socket: m.Dir.Path(vmspec.GuestAgent)}}
	if m.Uses(guestapi.Disk) {
		g.link = &link{changed: make(chan struct{})}
	}
	return g
}

// Connect keeps a session with the guest program until the machine ends, and calls connected for each new one.
func (g *Guest) Connect(connected func()) {
	var running sync.WaitGroup
	defer running.Wait()
	if g.link != nil {
		running.Go(func() { g.connectProgram(connected) })
		running.Go(g.watchPorts)
	}
	g.agent.awaitThaw(g.machine.Context()) // after an agent that was killed
}
