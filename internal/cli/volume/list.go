package volume

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (c *call) listCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "list [CLAIM...]", Short: "Show the local claims, and data that has no claim"}
	format := cmd.Flags().StringP("output", "o", "text", "text or json")
	cmd.Flags().BoolVarP(&c.allNamespaces, "all-namespaces", "A", false, "list the claims of all namespaces")
	cmd.Flags().StringVar(&c.From, "client", "", "list only the claims on this Nomad client, by its name or ID")
	cmd.Flags().BoolVar(&c.Found, "found", false, "list only the data without a PersistentVolume")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *format != "text" && *format != "json" {
			return fmt.Errorf("--output: %q must be text or json", *format)
		}
		c.Claims = args
		claims, found, jobs := []volumeapi.Claim{}, []volumeapi.Found{}, []volumeapi.Job{}
		_, err := c.run(cmd, func(m volumeapi.Message) error {
			switch {
			case m.Claim != nil:
				claims = append(claims, *m.Claim)
			case m.Found != nil:
				found = append(found, *m.Found)
			case m.Job != nil:
				jobs = append(jobs, *m.Job)
			}
			return nil
		})
		out, where := cmd.OutOrStdout(), cmp.Or(c.Namespace, "any namespace")
		switch {
		case err != nil:
			return err
		case c.Found && len(claims) > 0:
			return errors.New("nomad-kubelet does not know --found: upgrade it")
		case *format == "json" && c.Found:
			return printable.WriteJSON(out, found)
		case *format == "json":
			return printable.WriteJSON(out, claims)
		case c.Found && len(found) == 0:
			c.display.note("Found no data without a PersistentVolume for %s.", where)
			return nil
		case c.Found:
			return printFound(out, found)
		case len(claims) == 0:
			c.display.note("Found no local claims in %s.", where)
		default:
			err = printClaims(out, claims)
		}
		if len(found) > 0 {
			fmt.Fprintln(out, "\nData without a PersistentVolume:")
			err = cmp.Or(err, printFound(out, found))
		}
		if len(jobs) > 0 {
			fmt.Fprintln(out, "\nJobs of other cluster IDs:")
			err = cmp.Or(err, printJobs(out, jobs))
		}
		return err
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

func printFound(out io.Writer, found []volumeapi.Found) error {
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "CLIENT\tVOLUME\tLAST CLAIM\tCLUSTER\tSIZE\tMODIFIED\tSTATUS")
	for _, f := range found {
		claim, size := "<unknown>", "<none>"
		if f.Claim != "" {
			claim = f.Namespace + "/" + f.Claim
		}
		if f.Size > 0 {
			size = volumeapi.FormatBytes(f.Size)
		}
		printable.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", f.Client, f.Volume, claim, cmp.Or(f.Cluster, "<unknown>"),
			size, f.Modified.Format(time.RFC3339), f.Status)
	}
	return table.Flush()
}

func printJobs(out io.Writer, jobs []volumeapi.Job) error {
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "CLUSTER\tNOMAD NAMESPACE\tJOB\tPOD")
	for _, j := range jobs {
		printable.Fprintf(table, "%s\t%s\t%s\t%s\n", j.Cluster, j.Namespace, j.ID, j.Pod)
	}
	return table.Flush()
}

func used(c volumeapi.Claim) string {
	if c.Used == nil {
		return "<unknown>"
	}
	return volumeapi.FormatBytes(*c.Used)
}
