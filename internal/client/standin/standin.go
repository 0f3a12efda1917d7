// Package standin has the two roles of the runtime's program in a pod with its own kernel.
package standin

import (
	"os"
	"os/signal"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
)

// The arguments that select [Run] and [Hold].
const Command, HoldCommand = "stand-in", "hold"

// connFD is the stand-in's connection to the keeper.
const connFD = 3

// killed is the exit code of a process whose kernel has ended.
const killed = 128 + int(syscall.SIGKILL)

// Run takes the place of a process of the pod on the client, so that Docker can treat that like any other. It passes
// its streams and its signals to the keeper, and returns the exit code.
func Run() int {
	keeper, signals := keeperapi.Conn{Socket: fdsock.Adopt(connFD)}, make(chan os.Signal, 16)
	signal.Notify(signals)
	if keeper.Put(keeperapi.Request{Op: keeperapi.OpRun}, os.Stdin, os.Stdout, os.Stderr) != nil {
		return killed
	}
	go func() {
		for s := range signals {
			if s != syscall.SIGURG { // Go uses it
				_ = keeper.Put(keeperapi.Request{Op: keeperapi.OpSignal, Signal: int(s.(syscall.Signal))}) // Get fails, too
			}
		}
	}()
	var end keeperapi.Reply
	if _, err := keeper.Get(&end); err != nil {
		return killed
	}
	return end.Code
}
