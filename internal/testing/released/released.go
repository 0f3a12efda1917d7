// Package released helps tests to check that the interfaces of the released commit still exist
// (docs/reference/compatibility.md). Each interface is a list of lines, and test/compat/testdata has the released
// lists.
package released

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Check fails the test for each line of the file that is not in current.
func Check(t *testing.T, file string, current []string) {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(strings.TrimSpace(string(data)), "\n") {
		if !strings.HasPrefix(line, "#") && !slices.Contains(current, line) {
			t.Errorf("%s: this is released, but is gone or has changed: %s", file, line)
		}
	}
}

// Flags returns a line for each command and subcommand, and for each of their flags with its default.
func Flags(cmd *cobra.Command) []string {
	lines := []string{cmd.CommandPath()}
	add := func(f *pflag.Flag) {
		// A flag may become repeatable, so an empty list counts as an empty string.
		value := fmt.Sprintf("(default %q)", strings.Trim(f.DefValue, "[]"))
		if f.NoOptDefVal == "" {
			value = "VALUE " + value
		}
		lines = append(lines, fmt.Sprintf("%s --%s %s", cmd.CommandPath(), f.Name, value))
		if f.Shorthand != "" {
			lines = append(lines, fmt.Sprintf("%s -%s is --%s", cmd.CommandPath(), f.Shorthand, f.Name))
		}
	}
	cmd.LocalFlags().VisitAll(add)
	cmd.InheritedFlags().VisitAll(add)
	for _, sub := range cmd.Commands() {
		lines = append(lines, Flags(sub)...)
	}
	return lines
}
