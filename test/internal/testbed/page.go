package testbed

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var indented = regexp.MustCompile(`(?m)^ {4}.*$`)

// Commands returns the commands in a section of a page in docs, with their indentation.
func Commands(tb testing.TB, page, heading string) []string {
	tb.Helper()
	text, err := os.ReadFile(filepath.Join(Root, "docs", page))
	Must(tb, err)
	_, section, _ := strings.Cut(string(text), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	commands := indented.FindAllString(section, -1)
	if len(commands) == 0 {
		tb.Fatalf("section %q of %s has no commands", heading, page)
	}
	return commands
}
