package slipcases

import (
	"regexp"
	"slices"
)

// certain matches a warning about a key with our prefix, or about a claim.
var certain = regexp.MustCompile(`(?i)\[([^/\]]*[.])?nomad-kubelet[.]io/\S*\] (has no|is not on)|\] is a claim`)

// Refused reports whether a new object with these slips is refused.
func (c Case) Refused() bool { return slices.ContainsFunc(c.Warnings, certain.MatchString) }
