package podmount

import (
	"path"
	"strings"
)

const nomadPrefix = "nomad."

// NomadID returns the [Volume.ID] of a volume that Nomad mounts with one of its own CSI plugins.
func NomadID(handle string) string {
	return nomadPrefix + strings.TrimPrefix(id("", path.Clean("/"+handle)), idPrefix)
}

// IsNomad reports whether a name is a [NomadID].
func IsNomad(name string) bool {
	sum, ok := strings.CutPrefix(name, nomadPrefix)
	return ok && IsShared(idPrefix+sum)
}
