//go:build !linux || nodev

package main

import (
	"cmp"
	"errors"
	"runtime"

	"github.com/spf13/cobra"
)

// newDevCommand returns a command that only says why it is not available. The image is built with the tag nodev.
func newDevCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "dev",
		Short:              devSummary,
		DisableFlagParsing: true,
		SilenceUsage:       true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cmp.Or(requireLinux(cmd, runtime.GOOS),
				errors.New("dev is not part of the container image: use the program from the release archive"))
		},
	}
}
