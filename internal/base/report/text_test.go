package report

import (
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/podtext"
)

// doctor, status, test and netbridge doctor print their findings with a report.
func TestReportPrintsNoRawText(t *testing.T) {
	r := &Report{Checks: []Check{{Result: Fail}}}
	podtext.All(r, podtext.Control, func(path string) {
		var out strings.Builder
		if err := r.WriteText(&out); err != nil {
			t.Fatal(err)
		}
		if err := r.WriteJSON(&out); err != nil {
			t.Fatal(err)
		}
		text := out.String()
		if strings.HasSuffix(path, ".Remedy") { // it can have several commands, which are indented
			text = strings.Replace(text, "\n"+strings.Repeat(" ", 19), " ", 1)
		}
		if podtext.Raw(text) {
			t.Errorf("%s: %q", path, text)
		}
	})
}
