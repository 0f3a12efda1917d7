package main

import (
	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/progress"
)

// explainPauses makes a command say what it waits for, unless its output is JSON.
func explainPauses(cmd *cobra.Command) (stop func()) {
	if wantsJSON(cmd) {
		return func() {}
	}
	ctx, w := progress.Start(cmd.Context(), cmd.OutOrStdout())
	cmd.SetContext(ctx)
	cmd.SetOut(w)
	return w.Stop
}
