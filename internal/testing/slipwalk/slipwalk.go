// Package slipwalk makes a user's slips at each command of a program.
package slipwalk

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/cmdtree"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/interrupt"
)

// Check wants an error and no output for each slip. cleaners are the paths of all commands that a signal does not end.
func Check(t *testing.T, newRoot func() *cobra.Command, cleaners ...string) {
	t.Helper()
	run := func(args []string) (string, error) {
		var out strings.Builder
		root := newRoot()
		root.SetOut(&out)
		root.SetErr(&out)
		err := cmdtree.Execute(t.Context(), root, args)
		return out.String(), err
	}
	refuses := func(want string, args ...[]string) {
		words := slices.Concat(args...)
		if out, err := run(words); err == nil || !strings.Contains(err.Error(), want) || out != "" {
			t.Errorf("%q: got the error %v, want one with %q, and no output:\n%s", words, err, want, out)
		}
	}
	var walk func(cmd *cobra.Command, path []string, cleans bool)
	walk = func(cmd *cobra.Command, path []string, cleans bool) {
		cleans = cleans || slices.Contains(cleaners, strings.Join(path, " "))
		if got := cmdtree.Patience(cmd.Root(), path); (got == interrupt.Forever) != cleans {
			t.Errorf("%q gets %s after a signal", path, got)
		}
		if cmd.DisableFlagParsing {
			return
		}
		refuses("unknown flag: --slip: see ", path, []string{"--slip"})
		if !cmd.HasSubCommands() {
			return
		}
		for _, slip := range [][]string{{"slip"}, {"slip", "--help"}, {"slip", "--other"}, {"--", "slip"}} {
			refuses(`unknown command "slip"`, path, slip)
		}
		refuses(`unknown command "slip"`, []string{"help"}, path, []string{"slip"})
		for _, args := range [][]string{path, append([]string{"help"}, path...)} {
			if out, err := run(args); err != nil || !strings.Contains(out, "Usage:") {
				t.Errorf("%q: got the error %v, want the help:\n%s", args, err, out)
			}
		}
		for _, sub := range cmd.Commands() {
			walk(sub, append(slices.Clip(path), sub.Name()), cleans)
		}
	}
	root := newRoot()
	root.InitDefaultCompletionCmd()
	walk(root, nil, false)
}
