// Package versions has the versions of this program and of its Kubernetes libraries, and compares those of Nomad.
package versions

import (
	"runtime/debug"
	"strings"
)

// Own returns the version that the linker has set. If that is a placeholder, which ends in "dev", Own returns the
// version of the main module, if the program has one.
func Own(linked string) string {
	info, ok := debug.ReadBuildInfo()
	if ok && strings.HasSuffix(linked, "dev") && strings.HasPrefix(info.Main.Version, "v") {
		return info.Main.Version
	}
	return linked
}
