package report

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestFoldClients(t *testing.T) {
	r := &Report{Checks: []Check{
		{Where: "node nomad", What: "x"}, {Where: "client a", What: "x"},
		{Where: "client b", What: "x"}, {Where: "client b", What: "y"}, {Where: "client c", What: "x"},
	}}
	want := []Check{
		{Where: "node nomad", What: "x"}, {Where: "client a, c", What: "x"},
		{Where: "client b", What: "x"}, {Where: "client b", What: "y"},
	}
	if got := foldClients(r).Checks; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestUrgentFirst(t *testing.T) {
	r := &Report{}
	for i := range 500 {
		r.OK(fmt.Sprint("client \x1b", i), "driver", "healthy")
	}
	var fine, folded, all strings.Builder
	_ = r.WriteFolded(&fine, "--all") // writes to memory do not fail
	r.Add(Check{Where: "a", What: "x", Result: Unknown}, Check{Where: "client b", What: "y", Result: Warn},
		Check{Where: "client c", What: "y", Result: Warn}, Check{Where: "client c", What: "z", Result: Fail})
	_, _ = r.WriteFolded(&folded, "--all"), r.WriteUrgentFirst(&all) // writes to memory do not fail
	const (
		problems = `^client c\n +fail +z\s+client b, c\n +warn +y\s+a\n +unknown +x\s+`
		counts   = `checks that are ok .--all.*\n( +1  client \\x1b\d\n){8} +492  others\n\n`
		total    = `500 ok, 2 warn, 1 fail, 1 unknown\n$`
	)
	for got, want := range map[string]string{
		fine.String():   `^Nothing needs attention.\n\n` + counts + "500 ok, 0 warn",
		folded.String(): problems + counts + total,
		all.String():    problems + `(client \\x1b\d+\n +ok +driver +healthy\n\n){500}` + total,
	} {
		if !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("want %s, got:\n%.2000s", want, got)
		}
	}
}
