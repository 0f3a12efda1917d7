//go:build nodev

package main

import (
	"errors"

	"github.com/spf13/cobra"
)

// newDevCommand returns a command that only says why it is not available. The image is built with the tag nodev.
func newDevCommand() *cobra.Command {
	return &cobra.Command{
		Use:                "dev",
		Short:              devSummary,
		DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return errors.New("dev is not part of the container image: use the program from the release archive")
		},
	}
}
