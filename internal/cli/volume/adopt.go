package volume

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (c *call) adoptCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "adopt [CLAIM...] [--volume NAME] [--apply]",
		Short: "Bind data that a Nomad client has to a claim again",
		Long: `Bind data that a Nomad client has to a claim again.

Without --volume, each claim that lacks its data gets it, if a client has it and
there is proof that it is the claim's own. Equal names are no proof. For other
data, take the name of the volume from volume list.

Claims from a backup also become the owners of their volumes. From then on, their
deletion erases the data. So never adopt what another cluster still needs.

The command prints a plan. With --apply, it evicts the pods of the claims within
their budgets. It copies and deletes no data. After a failure, run it again.`,
		Example: `  kubectl nomad volume adopt -A --apply
  kubectl nomad volume adopt -n shop data-db-0 --volume pvc-0b5f3c1e-7a52-4d0c-9f55-2f6a3d1c8e90 --replace`,
		RunE: c.adopt,
	}
	flags := cmd.Flags()
	flags.BoolVarP(&c.allNamespaces, "all-namespaces", "A", false, "look at the claims of all namespaces")
	flags.StringVar(&c.Volume, "volume", "", "name of the data in volume list, if it is not the claim's own")
	flags.StringVar(&c.From, "client", "", "take only data on this Nomad client, by its name or ID")
	flags.BoolVar(&c.Replace, "replace", false, "also if the claim has other data, which then stays on its client")
	flags.BoolVar(&c.Apply, "apply", false, "make the changes; without this flag, only print them")
	flags.BoolVar(&c.Force, "force", false, "also evict pods without a controller")
	flags.DurationVar(&c.Timeout, "timeout", 10*time.Minute, "how long each step waits for pods to end")
	return cmd
}

func (c *call) adopt(cmd *cobra.Command, args []string) error {
	if len(args) != 1 && (c.Volume != "" || c.Replace) {
		return errors.New("--volume and --replace need the name of one claim")
	} else if c.Timeout <= 0 {
		return errors.New("--timeout must be positive")
	}
	c.Claims = args
	out, steps := cmd.OutOrStdout(), 0
	_, err := c.run(cmd, func(m volumeapi.Message) error {
		if a := m.Adoption; a != nil {
			steps++
			fmt.Fprintf(out, "Step %d\n", steps)
			for _, action := range a.Actions {
				printable.Fprintf(out, "  %s\n", action)
			}
			if a.Problem != "" {
				printable.Fprintf(out, "  IMPOSSIBLE: %s\n", a.Problem)
			}
		}
		return nil
	})
	switch {
	case err != nil:
	case steps == 0:
		fmt.Fprintln(out, "Nothing to adopt.")
	case c.Apply:
		fmt.Fprintln(out, "Done.")
	default:
		fmt.Fprintln(out, "Nothing has changed. To adopt the data, add --apply.")
	}
	return err
}
