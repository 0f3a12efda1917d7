package podruntime

import (
	"errors"
	"path/filepath"
	"slices"
)

// rootFS is the root file system in a container's specification.
type rootFS struct {
	Path     string
	ReadOnly bool
}

// rootOf returns the root file system, with an absolute path.
func (c *call) rootOf(spec object) (root rootFS) {
	_ = spec.get("root", &root) // runc reports the error
	if !filepath.IsAbs(root.Path) {
		root.Path = filepath.Join(c.bundle, root.Path)
	}
	return root
}

// maskPaths hides the kernel's files that a kubelet hides, and an older Docker does not. A privileged container has no
// masks.
func maskPaths(spec object) error {
	linux := object{}
	var masked []string
	err := errors.Join(spec.get("linux", &linux), linux.get("maskedPaths", &masked))
	if err != nil || len(masked) == 0 {
		return err
	}
	more, _ := filepath.Glob("/sys/devices/system/cpu/cpu[0-9]*/thermal_throttle") // the pattern is valid
	for _, path := range append(more, "/proc/asound", "/proc/interrupts", "/sys/devices/virtual/powercap") {
		if !slices.Contains(masked, path) {
			masked = append(masked, path)
		}
	}
	return errors.Join(linux.set("maskedPaths", masked), spec.set("linux", linux))
}
