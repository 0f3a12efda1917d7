package volume

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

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
			out := json.NewEncoder(cmd.OutOrStdout())
			out.SetIndent("", "  ")
			return out.Encode(claims)
		case len(claims) == 0:
			c.display.note("Found no local claims in %s.", cmp.Or(c.Namespace, "any namespace"))
			return nil
		}
		table := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 0, 3, ' ', 0)
		fmt.Fprintln(table, "NAMESPACE\tCLAIM\tCLIENT\tSIZE\tUSED\tPODS\tSTATUS")
		for _, claim := range claims {
			fmt.Fprintln(table, strings.Join([]string{
				claim.Namespace, claim.Name, claim.Client, volumeapi.FormatBytes(claim.Size), used(claim),
				cmp.Or(strings.Join(claim.Pods, ","), "<none>"), cmp.Or(claim.Status, "ok"),
			}, "\t"))
		}
		return table.Flush()
	}
	return cmd
}

func used(c volumeapi.Claim) string {
	if c.Used == nil {
		return "<unknown>"
	}
	return volumeapi.FormatBytes(*c.Used)
}
