//go:build !linux

package main

import (
	"runtime"

	"github.com/spf13/cobra"
)

func newDevCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "dev",
		Short:              devSummary,
		DisableFlagParsing: true,
		SilenceUsage:       true,
		RunE:               func(cmd *cobra.Command, _ []string) error { return requireLinux(cmd, runtime.GOOS) },
	}
}
