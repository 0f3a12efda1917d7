package guide

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// varying is what differs between two runs, or between the demo and an installation.
var varying = []struct {
	pattern *regexp.Regexp
	name    string
}{
	{regexp.MustCompile(`k8s-\S+( default| kubernetes)?`), "JOB"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\dT\S+`), "TIME"},
	{regexp.MustCompile(`\d+(\.\d+){3}`), "ADDRESS"},
	{regexp.MustCompile(`(-[b-df-hj-np-tv-xz24-9]{5,10}){1,2}\b`), "-RANDOM"},
	{regexp.MustCompile(`\b(\d+[hms])+\b`), "AGE"},
	{regexp.MustCompile(`nomad-vnode-\d+`), "nomad"},
	{regexp.MustCompile(` deleted from \S+ namespace`), " deleted"}, // kubectl 1.34 has added that
}

// shapes returns the lines of an output without their alignment, and without what varies.
func shapes(output string) (lines []string) {
	for line := range strings.Lines(output) {
		line = strings.Join(strings.Fields(line), " ")
		for _, v := range varying {
			line = v.pattern.ReplaceAllString(line, v.name)
		}
		if line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

// Check returns an error unless an output has the lines of the page. Their order is free, because tables are sorted by
// random names. If the page has the line "...", the output can have more lines.
func (s Step) Check(output string) error {
	rest, shortened := shapes(output), false
	for _, line := range shapes(s.Output) {
		switch i := slices.Index(rest, line); {
		case line == "...":
			shortened = true
		case i < 0:
			return fmt.Errorf("%s: the output lacks the page's line %q:\n%s", s.Command, line, output)
		default:
			rest = slices.Delete(rest, i, i+1)
		}
	}
	if len(rest) > 0 && !shortened {
		return fmt.Errorf("%s: the page lacks the line %q of the output:\n%s", s.Command, rest[0], output)
	}
	return nil
}
