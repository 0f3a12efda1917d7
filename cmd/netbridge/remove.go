package main

import (
	"fmt"

	nomadapi "github.com/hashicorp/nomad/api"
	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

func newRemoveCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "remove",
		Short: "Remove this machine from the pod network",
		Long: `Remove this machine from the pod network.

The agent leaves devices, routes and rules in place when it stops. This command removes
them. On a Nomad client, it also removes the CNI network and the node metadata
"netbridge". Delete the client's pods first.

The addresses of the machine stay reserved for it.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := config.Load[agent.Config](file)
			if err != nil {
				return err
			}
			var nomad *nomadapi.Client
			if cfg.Node.Kind == fabric.KindNomad && !cfg.Nomad.Disabled {
				if nomad, err = connect.Nomad(cfg.Nomad.Nomad); err != nil {
					return err
				}
			}
			done, err := agent.Remove(cmd.Context(), cfg, nomad)
			for _, what := range done {
				fmt.Fprintln(cmd.OutOrStdout(), "removed", what)
			}
			if err == nil && len(done) == 0 {
				fmt.Fprintln(cmd.OutOrStdout(), "nothing to remove")
			}
			return err
		},
	}
	cmd.Flags().StringVar(&file, "config", "", "the agent's configuration file")
	_ = cmd.MarkFlagRequired("config")
	return cmd
}
