// Command netbridge runs the pod network. It can run as the agent on each machine, or as the controller. It also has
// subcommands for operators.
package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/cmdtree"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
)

// version is set by the linker.
var version = "0.0.0-dev"

func main() {
	version = versions.Own(version)
	memcgroup.LimitHeap(3.0 / 4) // the rest is for the pages of the program, and for iptables
	if err := cmdtree.Main(newRootCommand(), os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "netbridge:", printable.Lines(err.Error(), "  "))
		os.Exit(1)
	}
}

func newRootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:     "netbridge",
		Short:   "A pod network that connects a Kubernetes cluster and Nomad",
		Version: version,
	}
	root.AddCommand(cmdtree.CleansUp(newAgentCommand()), cmdtree.CleansUp(newControllerCommand()),
		cmdtree.CleansUp(newWireGuardCommand()), cmdtree.CleansUp(newFixedNodeCommand()))
	root.AddCommand(newStatusCommand(), newFabricCommand(), newRemoveCommand(), newDoctorCommand(), newCopyCommand(),
		newCredentialsCommand())
	return root
}
