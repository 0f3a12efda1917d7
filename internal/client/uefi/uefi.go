// Package uefi finds the UEFI firmware of a client's distribution. Each one describes its files for qemu
// (docs/interop/firmware.json in qemu).
package uefi

import (
	"encoding/json"
	"maps"
	"os"
	"path/filepath"
	"slices"
)

// Dirs have descriptions. A file replaces that of the same name in an earlier directory.
type Dirs []string

// System has the directories of the distribution and of the administrator.
var System = Dirs{"/usr/share/qemu/firmware", "/etc/qemu/firmware"}

// Firmware is a pair of raw files.
type Firmware struct {
	Code string
	// Vars is the template of the variables. They fit only a Code whose template has the same size.
	Vars     string
	VarsSize int64
}

type flashFile struct{ Filename, Format string }

type description struct {
	Interfaces []string `json:"interface-types"`
	Mapping    struct {
		Device     string
		Executable flashFile
		Template   flashFile `json:"nvram-template"`
	}
	Targets  []target
	Features []string
}

type target struct{ Architecture string }

// Find returns the firmware for x86-64 without Secure Boot, the preferred one first.
func (dirs Dirs) Find() (found []Firmware) {
	files := map[string]string{}
	for _, dir := range dirs {
		paths, _ := filepath.Glob(filepath.Join(dir, "*.json")) // the pattern is valid
		for _, path := range paths {
			files[filepath.Base(path)] = path
		}
	}
	for _, name := range slices.Sorted(maps.Keys(files)) {
		var d description
		if data, err := os.ReadFile(files[name]); err != nil || json.Unmarshal(data, &d) != nil || !d.suits() {
			continue // an empty file turns a firmware off
		}
		_, codeErr := os.Stat(d.Mapping.Executable.Filename)
		if vars, err := os.Stat(d.Mapping.Template.Filename); err == nil && codeErr == nil {
			found = append(found, Firmware{d.Mapping.Executable.Filename, d.Mapping.Template.Filename, vars.Size()})
		}
	}
	return found
}

func (d description) suits() bool {
	m := d.Mapping
	return slices.Contains(d.Interfaces, "uefi") && slices.Contains(d.Targets, target{"x86_64"}) &&
		m.Device == "flash" && m.Executable.Format == "raw" && m.Template.Format == "raw" &&
		!slices.Contains(d.Features, "requires-smm") && !slices.Contains(d.Features, "enrolled-keys")
}
