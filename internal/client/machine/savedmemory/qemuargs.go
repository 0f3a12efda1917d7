package savedmemory

import (
	"fmt"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

type qemuVersion struct{ major, minor int }

func parseQemuVersion(text string) (v qemuVersion) {
	_, _ = fmt.Sscanf(text, "%d.%d", &v.major, &v.minor) // another text counts as the oldest version
	return v
}

func (v qemuVersion) before(other qemuVersion) bool {
	return v.major < other.major || v.major == other.major && v.minor < other.minor
}

// A spelling is an option, with the text around the part of its value that all spellings have.
type spelling struct{ option, prefix, suffix string }

// respellings are the options that a job spells by the version of qemu; see runWith and monitorsByVersion in translate.
var respellings = []struct {
	since    qemuVersion
	old, new spelling
}{
	{qemuVersion{9, 0}, spelling{"-chroot", "", ""}, spelling{"-run-with", "chroot=", ""}},
	{qemuVersion{9, 1}, spelling{"-runas", "", ""}, spelling{"-run-with", "user=", ""}},
	{qemuVersion{12, 0}, spelling{"-mon", "chardev=", ",mode=readline"}, spelling{"-monitor", "chardev:", ""}},
	{qemuVersion{12, 0}, spelling{"-mon", "chardev=", ",mode=control"}, spelling{"-qmp", "chardev:", ""}},
}

// respell returns the arguments that the same job gives to another version of qemu. A memory has only their checksum.
func respell(args []string, from, to qemuVersion) []string {
	args = slices.Clone(args)
	for _, r := range respellings {
		has, gets := r.old, r.new
		if from.before(r.since) == to.before(r.since) {
			continue
		} else if to.before(r.since) {
			has, gets = gets, has
		}
		for i := 1; i < len(args)-1; i++ {
			rest, begins := strings.CutPrefix(args[i+1], has.prefix)
			if args[i] == "-append" { // the pod chooses the value
				i++
			} else if value, ends := strings.CutSuffix(rest, has.suffix); args[i] == has.option && begins && ends {
				args[i], args[i+1] = gets.option, gets.prefix+value+gets.suffix
			}
		}
	}
	return args
}

// withoutSavedType removes the option that a job has only because of its saved memory; see [Memory.OtherMachineType].
func withoutSavedType(args []string) []string {
	for i := 1; i < len(args)-1; i++ {
		if _, versioned := vmdefinition.ParseMachineType(args[i+1]); versioned && args[i] == "-machine" {
			return slices.Concat(args[:i], args[i+2:])
		}
	}
	return args
}

// withoutWrapper removes what a script adds to run a qemu from another directory: the dynamic loader with its options,
// and the paths of the firmware.
func withoutWrapper(args []string) []string {
	program := slices.IndexFunc(args, func(arg string) bool { return strings.HasSuffix(arg, "/qemu-system-x86_64") })
	if program > 0 && strings.Contains(args[0], "/ld-") {
		args = args[program:]
	}
	for len(args) > 2 && args[1] == "-L" {
		args = slices.Concat(args[:1], args[3:])
	}
	return args
}
