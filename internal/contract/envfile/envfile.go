// Package envfile reads the files that a variable's fileKeyRef names. The format is the kubelet's: a line is empty, a
// comment, or NAME='VALUE'. A value has no escapes, and can have several lines.
package envfile

import (
	"fmt"
	"regexp"
	"strings"
)

// Failure is in the runtime's error if a variable gets no value from its file.
const Failure = "fileKeyRef of variable"

// entrySyntax matches one line, or all lines of a value. As in a shell, a blank after = gives an empty value.
// The runtime starts often, so it is compiled only on demand.
const entrySyntax = `\A[ \t]*(?:#.*|([^=\n]*[^=\s])=(?:[ \t].*|'([^']*)'[ \t]*(?:#.*)?)|)(?:\n|\z)`

// Parse returns the first value of each name, up to the first invalid line. The error quotes nothing from the text.
func Parse(text string) (map[string]string, error) {
	values, entry := map[string]string{}, regexp.MustCompile(entrySyntax)
	text = strings.ReplaceAll(text, "\r\n", "\n")
	for line := 1; text != ""; {
		m := entry.FindStringSubmatch(text)
		if m == nil || strings.ContainsRune(m[2], 0) {
			return values, fmt.Errorf("line %d must have the form NAME='VALUE'", line)
		}
		if _, seen := values[m[1]]; !seen && m[1] != "" {
			values[m[1]] = m[2]
		}
		text, line = text[len(m[0]):], line+strings.Count(m[0], "\n")
	}
	return values, nil
}
