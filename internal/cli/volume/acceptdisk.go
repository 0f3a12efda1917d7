package volume

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (c *call) acceptDiskCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "accept-disk CLIENT [--apply]",
		Short: "Let a Nomad client keep its volumes on a new disk",
		Long: `Let a Nomad client keep its volumes on a new disk.

A client refuses all work on volumes while nomad-kubelet-volumes is not on the
disk that it knows. If that disk is only unmounted, mount it instead.

The command prints the claims that have no data on the new disk. It deletes nothing.`,
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().BoolVar(&c.Apply, "apply", false, "make the change; without this flag, only print it")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c.From, c.allNamespaces = args[0], true
		_, err := c.run(cmd, func(m volumeapi.Message) error {
			if m.Action != "" {
				printable.Fprintf(cmd.OutOrStdout(), "%s\n", m.Action)
			}
			return nil
		})
		if err == nil && c.Apply {
			fmt.Fprintln(cmd.OutOrStdout(), "Done.")
		} else if err == nil {
			fmt.Fprintln(cmd.OutOrStdout(), "Nothing has changed. To accept the disk, add --apply.")
		}
		return err
	}
	return cmd
}
