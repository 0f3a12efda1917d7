// Package slipcases has manifests with our names, and the warnings that both kubectl and translate must give for them.
package slipcases

import (
	_ "embed"
	"regexp"
	"slices"
	"strings"
)

//go:embed cases.yaml
var cases string

// Case is one object, and its sorted warnings.
type Case struct {
	Manifest string
	Warnings []string
}

// All returns the cases.
func All() (all []Case) {
	for manifest := range strings.SplitSeq(cases, "\n---\n") {
		c := Case{Manifest: manifest}
		for line := range strings.SplitSeq(manifest, "\n") {
			if want, ok := strings.CutPrefix(line, "#> "); ok {
				c.Warnings = append(c.Warnings, strings.ReplaceAll(want, "@", "nomad-kubelet.io/"))
			}
		}
		slices.Sort(c.Warnings)
		all = append(all, c)
	}
	return all
}

var warning = regexp.MustCompile(`\S+\] (has no effect|is not on our Nodes|is a claim that)[^;\n]*`)

// WarningsIn returns the sorted warnings of this kind in the output of a command.
func WarningsIn(output string) []string {
	return slices.Sorted(slices.Values(warning.FindAllString(output, -1)))
}
