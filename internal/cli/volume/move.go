package volume

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (c *call) moveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "move (CLAIM... | --from CLIENT) [--to CLIENT] [--apply]",
		Short: "Move claims to another Nomad client",
		Long: `Move claims to another Nomad client.

The command prints a plan. With --apply, it evicts the pods of the claims within
their budgets, copies and verifies the data, and deletes the old copy last. The
claims of a pod move together, and so do those that you name.

After a failure, each claim is whole on one client. Run the same command again.`,
		Example: `  kubectl nomad volume move -n shop data-db-0 --to client-2 --apply
  kubectl nomad volume move --from client-1`,
		RunE: c.move,
	}
	flags := cmd.Flags()
	flags.StringVar(&c.From, "from", "", "move all claims of this client, in all namespaces unless -n is set")
	flags.StringVar(&c.To, "to", "", "name or ID of the new client (default: one with room and few volumes)")
	flags.BoolVar(&c.Apply, "apply", false, "make the changes; without this flag, only print them")
	flags.BoolVar(&c.Force, "force", false, "also evict pods without a controller, and drop device files")
	flags.DurationVar(&c.Timeout, "timeout", 10*time.Minute, "how long each step waits for its pods to end")
	return cmd
}

func (c *call) move(cmd *cobra.Command, args []string) error {
	if (len(args) == 0) == (c.From == "") {
		return errors.New("name either claims, or a client with --from")
	} else if c.Timeout <= 0 {
		return errors.New("--timeout must be positive")
	}
	c.Claims, c.allNamespaces = args, c.From != "" && c.overrides.Context.Namespace == ""
	steps := 0
	_, err := c.run(cmd, func(m volumeapi.Message) error {
		if m.Step != nil {
			steps++
			printStep(cmd.OutOrStdout(), steps, m.Step)
		} else if m.Done != nil && c.conn.Finish(volumeapi.Result{}, nil) == nil {
			_, _ = c.conn.Wait() // the leader notes that the user has seen the end, and hangs up
		}
		return nil
	})
	switch {
	case err != nil:
	case steps == 0:
		fmt.Fprintln(cmd.OutOrStdout(), "Nothing to move.")
	case c.Apply:
		fmt.Fprintln(cmd.OutOrStdout(), "Done.")
	default:
		fmt.Fprintln(cmd.OutOrStdout(), "Nothing has changed. To move the claims, add --apply.")
	}
	return err
}

func printStep(out io.Writer, number int, step *volumeapi.Step) {
	fmt.Fprintf(out, "Step %d\n", number)
	var pods []string
	for _, c := range step.Claims {
		pods = append(pods, c.Pods...)
	}
	slices.Sort(pods)
	for _, pod := range slices.Compact(pods) {
		printable.Fprintf(out, "  evict pod %s/%s\n", step.Claims[0].Namespace, pod)
	}
	for _, c := range step.Claims {
		printable.Fprintf(out, "  move claim %s/%s (%s) from %s", c.Namespace, c.Name, used(c), c.Client)
		if step.To != "" {
			printable.Fprintf(out, " to %s", step.To)
		}
		fmt.Fprintln(out)
	}
	if step.Problem != "" {
		printable.Fprintf(out, "  IMPOSSIBLE: %s\n", step.Problem)
	}
}
