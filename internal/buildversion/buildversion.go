// Package buildversion finds the version of a program that `go install` has built.
package buildversion

import (
	"runtime/debug"
	"strings"
)

// Or returns the version that the linker has set. If that is a placeholder, which ends in "dev", Or returns the version
// of the main module, if the program has one.
func Or(linked string) string {
	info, ok := debug.ReadBuildInfo()
	if ok && strings.HasSuffix(linked, "dev") && strings.HasPrefix(info.Main.Version, "v") {
		return info.Main.Version
	}
	return linked
}
