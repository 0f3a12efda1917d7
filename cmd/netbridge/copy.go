package main

import (
	"os"

	"github.com/spf13/cobra"
)

// newCopyCommand returns a command that copies this program. The DaemonSet's init container needs it, because the image
// has no cp.
func newCopyCommand() *cobra.Command {
	return &cobra.Command{
		Use: "copy FILE", Short: "Copy this program to FILE", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			program, err := os.ReadFile("/proc/self/exe")
			if err != nil {
				return err
			}
			return os.WriteFile(args[0], program, 0o755)
		},
	}
}
