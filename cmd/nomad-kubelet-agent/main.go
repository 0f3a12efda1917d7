// Command nomad-kubelet-agent is the agent on each Nomad client (deploy/nomad/agent.nomad.hcl).
//
// To reach the agent, nomad-kubelet runs "nomad-kubelet-agent pipe" through Nomad's exec API. That command connects
// its standard input and output to the socket of the running agent. In the same way, doctor runs
// "nomad-kubelet-agent check", which prints the problems of the machine as JSON, and
// "nomad-kubelet-agent volumes", which lists its local volumes. uninstall runs
// "nomad-kubelet-agent release-logs". The runtime runs
// "nomad-kubelet-agent keep" for each pod with its own kernel, and "nomad-kubelet-agent connect-sandbox" for each
// container in the sandbox of an earlier release.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/interrupt"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/logging"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/gpuhold"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/inherited"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeper"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck/live"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agent"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmnet"
)

// version is set by the linker.
var version = "dev"

func main() {
	version = versions.Own(version)
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "nomad-kubelet-agent:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if err := inherited.KeepFromChildren(); err != nil {
		return err
	}
	switch {
	case len(args) == 0:
		memcgroup.LimitHeap(3.0 / 8) // the files of pods can take half, and the programs that the agent runs the rest
		ctx := interrupt.Catch(interrupt.Forever)
		return agent.Run(ctx, version, logging.Named("nomad-kubelet-agent", os.Stderr, "info", ""))
	case len(args) == 1 && args[0] == "pipe":
		return agent.Pipe(agentapi.Socket(), os.Stdin, os.Stdout)
	case len(args) == 1 && args[0] == "check":
		return live.Check(context.Background(), os.Stdout)
	case len(args) == 1 && args[0] == volumeapi.ListCommand:
		return agent.ListVolumes(os.Stdout)
	case len(args) == 2 && args[0] == keptlogs.ReleaseCommand:
		return agent.ReleaseLogs(args[1])
	case len(args) == 2 && args[0] == keeperapi.Command: // the allocation is for the reader of ps
		return keeper.Run()
	case len(args) == 2 && args[0] == gpuhold.Command:
		return gpuhold.ListAllowed(args[1], os.Stdout)
	case len(args) == 3 && args[0] == gvisor.NetworkCommand:
		return vmnet.ConnectSandbox(args[1], args[2])
	}
	return fmt.Errorf("unknown arguments %q; usage: nomad-kubelet-agent [pipe|check|volumes]", args)
}
