package main

import (
	"os"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/wireguard/userspace"
)

func newWireGuardCommand() *cobra.Command {
	var name, level string
	cmd := &cobra.Command{
		Use:   "wireguard",
		Short: "Run a WireGuard device on a machine whose kernel lacks WireGuard",
		Long: `Run a WireGuard device on a machine whose kernel lacks WireGuard.

The command requires root and /dev/net/tun. The agent configures the device through its
socket in /var/run/wireguard. Run the command as a separate service: while it is
stopped, this machine has no connection to the pod network.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log := hclog.New(&hclog.LoggerOptions{
				Name: "netbridge.wireguard", Level: hclog.LevelFromString(level), Output: os.Stderr,
			})
			return userspace.Run(cmd.Context(), name, log)
		},
	}
	cmd.Flags().StringVar(&name, "device", "nb0", "name of the device, as in the agent's configuration")
	cmd.Flags().StringVar(&level, "log-level", "info", "trace, debug, info, warn or error")
	return cmd
}
