package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
)

func newStatusCommand() *cobra.Command {
	var socket, output string
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the addresses, the peers and the problems of this machine",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			st, err := agent.FetchStatus(cmd.Context(), socket)
			if err != nil {
				return err
			}
			switch output {
			case "json":
				return printable.WriteJSON(cmd.OutOrStdout(), st)
			case "text":
				if err := printStatus(cmd.OutOrStdout(), st); err != nil || !st.NoRules {
					return err
				}
				return errors.New("the nftables rules of netbridge are not written") // fails the DaemonSet's probe
			}
			return fmt.Errorf("--output: %q must be text or json", output)
		},
	}
	cmd.Flags().StringVar(&socket, "socket", "/run/netbridge/agent.sock", "the agent's socket")
	cmd.Flags().StringVarP(&output, "output", "o", "text", "text or json")
	return cmd
}

func printStatus(w io.Writer, st agent.Status) error {
	store, consul := cmp.Or(st.Store, "Consul"), "reachable"
	if st.Consul != "" {
		consul = st.ConsulProblem()
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	printable.Fprintf(t, "node\t%s\nfabric\t%s\nranges\t%s\noverlay address\t%s\nendpoint\t%s\nMTU\t%d\n",
		st.ID, st.Fabric, join(st.Own.CIDRs), st.Own.Host, st.Own.Endpoint, st.Own.MTU)
	if st.Own.WG != "" {
		printable.Fprintf(t, "WireGuard key\t%s\n", st.Own.WG)
	}
	if st.PodRoutes > 0 {
		printable.Fprintf(t, "routes to single pods\t%d\n", st.PodRoutes)
	}
	for _, a := range slices.SortedFunc(maps.Keys(st.RefusedPods), netip.Addr.Compare) {
		printable.Fprintf(t, "no route to the pod with %s\t%s\n", a, st.RefusedPods[a])
	}
	if st.Addresses > 0 {
		printable.Fprintf(t, "addresses used\t%d of %d\n", st.Used, st.Addresses)
	}
	printable.Fprintf(t, "%s\t%s\n", store, consul)
	if st.Incomplete != "" {
		printable.Fprintf(t, "list of nodes incomplete\t%s\n", st.Incomplete)
	}
	if st.Fenced != "" {
		printable.Fprintf(t, "address allocation stopped\t%s\n", st.Fenced)
	}
	for _, what := range slices.Sorted(maps.Keys(st.Problems)) {
		printable.Fprintf(t, "problem: %s\t%s\n", what, st.Problems[what])
	}
	for _, d := range st.Drift {
		printable.Fprintf(t, "pending change\t%s\n", d)
	}
	printable.Fprintf(t, "\nPEER\tOVERLAY\tENDPOINT\tMTU\tRANGES\n")
	for _, id := range slices.Sorted(maps.Keys(st.Peers)) {
		p := st.Peers[id]
		held := ""
		if slices.Contains(st.Held, id) {
			held = " (missing in " + store + ", kept)"
		}
		printable.Fprintf(t, "%s\t%s\t%s\t%d\t%s%s\n", id, p.Host, p.Endpoint, p.MTU, join(p.CIDRs), held)
	}
	for _, id := range slices.Sorted(maps.Keys(st.Refused)) {
		printable.Fprintf(t, "%s\trejected: %s\n", id, st.Refused[id])
	}
	return t.Flush()
}

func join[T fmt.Stringer](items []T) string {
	s := make([]string, len(items))
	for i, v := range items {
		s[i] = v.String()
	}
	return strings.Join(s, " ")
}
