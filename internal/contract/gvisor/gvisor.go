// Package gvisor has what the programs on a Nomad client know about runsc, the OCI runtime of gVisor.
//
// The runtime imports this package, so it must not import net (see cmd/nomad-kubelet-runtime).
package gvisor

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// Flag is the first argument of nomad-kubelet's runtime when Docker calls it for a sandbox. The path of runsc follows
// without a space. An older runtime passes the flag to runc, which refuses it.
const Flag = "--runsc="

// NetworkCommand is the subcommand of the agent's program that connects a sandbox to its pod's network. Its arguments
// are the paths of two network namespaces: the pod's and the sandbox's.
const NetworkCommand = "connect-sandbox"

// Install is the fix for a missing or unusable runsc.
const Install = "install gVisor's latest release on the Nomad client, and run nomad-kubelet client-setup there " +
	"(docs/pods/sandboxes.md)"

// DockerRuntime returns the entry of Docker's setting "runtimes" that runs nomad-kubelet's runtime with runsc.
func DockerRuntime(program, runsc string) map[string]any {
	return map[string]any{"path": program, "runtimeArgs": []any{Flag + runsc}}
}

// CutFlag returns the path of runsc, and the arguments after [Flag]. The path is empty if args lacks the flag.
func CutFlag(args []string) (runsc string, rest []string) {
	if len(args) > 0 {
		if path, ok := strings.CutPrefix(args[0], Flag); ok {
			return path, args[1:]
		}
	}
	return "", args
}

// oldest is the date of the first gVisor whose network stack starts on current kernels. Older ones take each network
// namespace for the host's.
const oldest = "20240731"

var releaseDate = regexp.MustCompile(`\b20[0-9]{6}\b`)

// From the release withPrograms on, runsc needs this kernel among its further programs.
const withPrograms, kernelProgram = "20260831", "gvisor_sentry"

// ProgramsOf returns the directory in which a runsc looks for its further programs, and whether that exists.
func ProgramsOf(runsc string) (dir string, ok bool) {
	if real, err := filepath.EvalSymlinks(runsc); err == nil {
		runsc = real
	}
	dir = filepath.Join(filepath.Dir(runsc), "gvisor-bin")
	_, err := os.Stat(dir)
	return dir, err == nil
}

// Check returns an error if a runsc does not run, is too old, or is incomplete. It accepts a build from source, which
// has no version.
func Check(ctx context.Context, runsc string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, runsc, "--version").Output()
	if err != nil {
		return fmt.Errorf("%s does not run: %w", runsc, err)
	}
	date := releaseDate.FindString(string(out))
	if date != "" && date < oldest {
		return fmt.Errorf("%s is too old: its version is %s, and the minimum is %s", runsc, date, oldest)
	}
	dir, _ := ProgramsOf(runsc)
	if _, err := os.Stat(filepath.Join(dir, kernelProgram)); err != nil && date >= withPrograms {
		return fmt.Errorf("%s needs %s/%s: install all files of gVisor's release", runsc, dir, kernelProgram)
	}
	return nil
}
