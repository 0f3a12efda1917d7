package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/install"
)

func outputFlag(cmd *cobra.Command) {
	format := cmd.Flags().StringP("output", "o", "text", "text or json")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if *format != "text" && *format != "json" {
			return fmt.Errorf("--output: %q must be text or json", *format)
		}
		return nil
	}
}

func wantsJSON(cmd *cobra.Command) bool {
	format := cmd.Flag("output")
	return format != nil && format.Value.String() == "json"
}

// printReport prints a report in the format that --output selects. It returns an error if a check has failed.
func printReport(cmd *cobra.Command, r *report.Report) error {
	return printReportWith(cmd, r, r.WriteText)
}

// printReportWith is [printReport] with another form of the text.
func printReportWith(cmd *cobra.Command, r *report.Report, write func(io.Writer) error) error {
	if wantsJSON(cmd) {
		write = r.WriteJSON
	}
	return cmp.Or(write(cmd.OutOrStdout()), r.Err())
}

func newStatusCommand() *cobra.Command {
	var s install.Selection
	var wait, all bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show what needs attention in Kubernetes and Nomad, and why pods wait",
		Long: `Show what needs attention in Kubernetes and Nomad, and why pods wait.

Failures come first, and then warnings, such as the pods that wait for Nomad.
Checks that are ok are only counted, except with --all or in JSON.

The command finds the installation itself. With -n, it leaves out the pods, claims
and Services of other namespaces, but still checks the whole installation.

The command runs doctor in a pod of nomad-kubelet, so it needs no access to Nomad.
The exit code is 1 if a check fails.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if wait || term.IsTerminal(int(os.Stdout.Fd())) {
				defer explainPauses(cmd)()
			}
			if !wait {
				timeout = 0
			}
			r, err := s.AwaitStatus(cmd.Context(), timeout)
			if err != nil {
				return err
			}
			if all {
				return printReportWith(cmd, r, r.WriteUrgentFirst)
			}
			return printReportWith(cmd, r, func(w io.Writer) error { return r.WriteFolded(w, "--all") })
		},
	}
	selectionFlags(cmd, &s, true)
	outputFlag(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "also show each check that is ok")
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until no check fails")
	cmd.Flags().DurationVar(&timeout, "timeout", 3*time.Minute, "time limit of --wait")
	return cmd
}

// thoroughTimeout lets test --thorough end within two minutes, even if a probe waits in vain.
const thoroughTimeout = 90 * time.Second

func newTestCommand() *cobra.Command {
	var s install.Selection
	var t install.Test
	cmd := &cobra.Command{
		Use:   "test",
		Short: "Run a pod on each virtual node, and test logs, exec and Services",
		Long: `Run a pod on each virtual node, and test logs, exec and Services.

The command uses a temporary namespace. It tests Services only on nodes with the
pod network. The exit code is 1 if a test fails.

Only Nomad 1.6.3 is tested by the project. --thorough checks your version: it also
tries what nomad-kubelet relies on although Nomad does not promise it, such as the
order of init containers, restarts, stop signals and debug containers. dev prove
also tries restarts of Docker and Nomad, drains and VMs, in a throwaway cluster.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if t.Thorough && !cmd.Flags().Changed("timeout") {
				t.Timeout = thoroughTimeout
			}
			defer explainPauses(cmd)()
			k, _, err := s.Find(cmd.Context())
			if err != nil {
				return err
			}
			r := t.Run(cmd.Context(), k)
			if cmd.Context().Err() != nil {
				return cmp.Or(printReport(cmd, r), errors.New("the test was interrupted"))
			}
			if r.Err() != nil {
				isOK := func(c report.Check) bool { return c.Result == report.OK }
				r.Add(slices.DeleteFunc(k.Status(cmd.Context()).Checks, isOK)...)
			}
			return printReport(cmd, r)
		},
	}
	selectionFlags(cmd, &s, false)
	outputFlag(cmd)
	cmd.Flags().StringVar(&t.Image, "image", "busybox:1.36", "an image with busybox")
	cmd.Flags().StringVar(&t.VMImage, "vm-image", "", "also start a VM with this disk image")
	cmd.Flags().BoolVar(&t.GPU, "gpu", false, "also start a pod with a GPU on each Node that offers one")
	cmd.Flags().DurationVar(&t.Timeout, "timeout", 2*time.Minute, "time limit of each test; with --thorough, "+
		thoroughTimeout.String()+" unless set")
	cmd.Flags().StringVar(&t.Node, "node", "", "test only this virtual node")
	cmd.Flags().BoolVar(&t.Thorough, "thorough", false, "also test what depends on the version of Nomad")
	return cmd
}

func newBundleCommand() *cobra.Command {
	var s install.Selection
	cmd := &cobra.Command{
		Use:   "bundle FILE.zip",
		Short: "Write an archive for a bug report, without Secrets or the specs of your pods",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			k, _, err := s.Find(cmd.Context())
			if err != nil {
				return err
			}
			f, err := os.OpenFile(args[0], os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
			if err != nil {
				return err
			}
			err = errors.Join(k.Bundle(cmd.Context(), f), f.Close())
			if cause := context.Cause(cmd.Context()); cause != nil { // the archive would have only errors from then on
				return errors.Join(cause, os.Remove(args[0]))
			}
			return err
		},
	}
	selectionFlags(cmd, &s, false)
	return cmd
}
