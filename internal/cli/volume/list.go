package volume

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (c *call) listCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "list [CLAIM...]", Short: "Show the client, the size and the use of each local claim"}
	format := cmd.Flags().StringP("output", "o", "text", "text or json")
	cmd.Flags().BoolVarP(&c.allNamespaces, "all-namespaces", "A", false, "list the claims of all namespaces")
	cmd.Flags().StringVar(&c.From, "client", "", "list only the claims on this Nomad client, by its name or ID")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *format != "text" && *format != "json" {
			return fmt.Errorf("--output: %q must be text or json", *format)
		}
		c.Claims = args
		claims := []volumeapi.Claim{}
		_, err := c.run(cmd, func(m volumeapi.Message) error {
			if m.Claim != nil {
				claims = append(claims, *m.Claim)
			}
			return nil
		})
		switch {
		case err != nil:
			return err
		case *format == "json":
			return printable.WriteJSON(cmd.OutOrStdout(), claims)
		case len(claims) == 0:
			c.display.note("Found no local claims in %s.", cmp.Or(c.Namespace, "any namespace"))
			return nil
		}
		return printClaims(cmd.OutOrStdout(), claims)
	}
	return cmd
}

func printClaims(out io.Writer, claims []volumeapi.Claim) error {
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "NAMESPACE\tCLAIM\tCLIENT\tSIZE\tUSED\tPODS\tSTATUS")
	for _, c := range claims {
		printable.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", c.Namespace, c.Name, c.Client,
			volumeapi.FormatBytes(c.Size), used(c), cmp.Or(strings.Join(c.Pods, ","), "<none>"), cmp.Or(c.Status, "ok"))
	}
	return table.Flush()
}

func used(c volumeapi.Claim) string {
	if c.Used == nil {
		return "<unknown>"
	}
	return volumeapi.FormatBytes(*c.Used)
}
