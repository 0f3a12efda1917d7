//go:build !nodev

package main

import (
	"errors"
	"os"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/cmdtree"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devinit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
)

// newDevInsideCommand returns the commands that package devcontainer runs in the container.
func newDevInsideCommand(dir *string) *cobra.Command {
	inside := &cobra.Command{Use: "inside", Short: "Commands for the container of --container", Hidden: true}
	add := func(use, summary string, run func(*cobra.Command, []string) error) *cobra.Command {
		cmd := &cobra.Command{Use: use, Short: summary, RunE: run}
		inside.AddCommand(cmd)
		return cmd
	}
	var portBase int
	add("init -- COMMAND", "Be process 1", func(cmd *cobra.Command, args []string) error {
		return devinit.Run(cmd.Context(), portBase, args, []string{"inside", "halt"})
	}).Flags().IntVar(&portBase, "port-base", devspec.DefaultPortBase, "that of the command")

	add("await -- COMMAND", "Show the start, or repeat it", func(cmd *cobra.Command, args []string) error {
		return devinit.Await(cmd.Context(), cmd.OutOrStdout(), func() error {
			return cmdtree.Execute(cmd.Context(), newRootCommand(), append([]string{"dev"}, args...))
		})
	})
	add("once -- COMMAND", "Be process 1 until the command ends", func(cmd *cobra.Command, args []string) error {
		code, err := devinit.RunOnce(cmd.Context(), args)
		if err == nil {
			os.Exit(code) // the command has printed its error
		}
		return err
	})
	add("examples", "Run the examples of dev demo", func(cmd *cobra.Command, _ []string) error {
		c, err := devcluster.Open(*dir)
		if err != nil {
			return err
		}
		c.SetOutput(cmd.OutOrStdout())
		return c.ShowExamples(cmd.Context(), devspec.Examples)
	})
	add("halt", "Stop all components, and keep their data", func(cmd *cobra.Command, _ []string) error {
		c, err := devcluster.Open(*dir)
		if errors.Is(err, os.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		c.SetOutput(cmd.OutOrStdout())
		return c.Halt(cmd.Context())
	})
	return inside
}
