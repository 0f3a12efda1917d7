package vm

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/lifecycle"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// signalledVM passes the stop signal on as the agent does for a pod that ends.
type signalledVM struct {
	lifecycle.Node
	vm *VM
}

func (n signalledVM) Signal(ctx context.Context, _, _ string) error { return n.vm.Stop(ctx, true) }

// The agent restarts in the grace period, while the guest still runs. The next agent has the stored end of the period.
// So it stops the VM right after it has begun to manage it, in the order of agent.Run.
func TestSuspendAfterAgentRestart(t *testing.T) {
	v := newTestVM(t, t.TempDir())
	v.record.Lifecycle = json.RawMessage(`{"name":"vm"}`)
	earlier := v.otherAgent()
	launch(t, v.dir, rootArgs+memoryArgs)
	succeed(t, earlier.Prepare(t.Context(), suspendsIn(v.claim)))
	ctx, restart := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- earlier.manageStarts(ctx) }()
	earlier.awaitGuest()
	restart()
	succeed(t, <-ended)

	m := lifecycle.New(t.Context(), lifecycle.Options{
		Node: signalledVM{vm: v.VM}, Runs: v.record.Dir, Log: v.log,
		Changed: func(string) {}, Event: func(string, agentapi.Event) {},
	})
	t.Cleanup(m.Wait)
	run, err := v.record.Dir.Read(v.record.Name)
	succeed(t, err)
	m.Update(v.record.Name, run)                                            // runs.begin
	v.manage()                                                              // Agent.resumeVMs
	go m.Stop(podruns.Allocation(v.record.Name), time.Now().Add(time.Hour)) // runs.loaded is closed
	for end := time.Now().Add(15 * time.Second); !v.files().Has(diskfile.SavedFile); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("the memory is not saved; asked to shut down instead: %v", v.command.stop.Load() == v.socketID())
		}
	}
}
