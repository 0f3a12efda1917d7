package main

import (
	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/expiry"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/controller"
)

// newCredentialsCommand returns the command that `kubectl nomad status` runs in a pod of the controller.
func newCredentialsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "credentials FILE", Short: "Print the time left of the credentials in a controller's configuration, as JSON",
		Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := config.Load[controller.Config](args[0])
			if err != nil {
				return err
			}
			all := expiry.OfNetbridge(c.Consul, c.Nomad.Nomad, !c.Nomad.Disabled, c.Kubernetes)(cmd.Context())
			r := report.Report{Checks: expiry.Checks("credentials of netbridge",
				"at its end, the pod network no longer learns of new machines and pods", all)}
			return r.WriteJSON(cmd.OutOrStdout())
		},
	}
}
