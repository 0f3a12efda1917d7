package compat

import (
	"cmp"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/nomad-kubelet/nomad-kubelet/"

// Code that runs in the cluster and code that runs on a Nomad client share only the protocol and the formats.
func TestImportsKeepSidesApart(t *testing.T) {
	shared := []string{
		"nomadprovider/agentapi", "nomadprovider/podruns", "translate/podspec", "translate/runtimespec", "translate/vmspec",
	}
	cluster := dependencies(t, "./nomadprovider", "./nomadprovider/doctor")
	for _, path := range dependencies(t, "./cmd/nomad-kubelet-agent", "./cmd/nomad-kubelet-runtime") {
		name, ours := strings.CutPrefix(path, module)
		switch {
		case strings.HasPrefix(path, "github.com/hashicorp/nomad/"):
			t.Errorf("a program on the client imports %s", path)
		case ours && slices.Contains(cluster, path) && !slices.Contains(shared, name) &&
			group(name) != "contract" && group(name) != "base":
			t.Errorf("both sides import %s", name)
		}
	}
}

// group returns the directory of internal that has a package, or "".
func group(name string) string {
	if parts := strings.Split(name, "/"); parts[0] == "internal" {
		return parts[1]
	}
	return ""
}

// The path of an internal package says where it runs, and so which others it may depend on.
func TestImportsFollowThePath(t *testing.T) {
	const common = " base config contract"
	mayUse := map[string]string{
		"base": common, "config": common, "contract": common, "cluster": "cluster" + common, "client": "client" + common,
		"cli": "cli cluster client" + common, "testing": "testing cli cluster client guest" + common,
		"guest": "guest contract",
	}
	programs := map[string]string{
		"nomadprovider": "cluster", "translate": "contract", "cmd/nomad-kubelet": "cli", "cmd/netbridge": "client",
		"cmd/netbridge-ipam": "client", "cmd/nomad-kubelet-agent": "client", "cmd/nomad-kubelet-runtime": "client",
		"cmd/nomad-kubelet-guest": "guest",
	}
	for _, line := range dependencies(t, "-f", `{{.ImportPath}},{{join .Deps ","}}`, "./cmd/...", "./internal/...") {
		if !strings.HasPrefix(line, module) {
			continue
		}
		paths := strings.Split(line, ",")
		name := strings.TrimPrefix(paths[0], module)
		own := cmp.Or(group(name), programs[name])
		if own != "" && mayUse[own] == "" {
			t.Errorf("move %s into one of the directories of internal (docs/design/architecture.md)", name)
		}
		for _, path := range paths[1:] {
			other, ours := strings.CutPrefix(path, module)
			if own != "" && ours && group(other) != "" && !slices.Contains(strings.Fields(mayUse[own]), group(other)) {
				t.Errorf("%s depends on %s", name, other)
			}
		}
	}
}

// A package does not depend on the packages that build on it, or on a large one for the sake of a helper.
func TestImportsPointDown(t *testing.T) {
	for name, forbidden := range map[string][]string{
		"internal/cluster/fleet":    {"nomadprovider/node"},
		"internal/cli/install":      {"nomadprovider"},
		"nomadprovider/accelerator": {"nomadprovider/node"},
		"nomadprovider/agentapi":    {"nomadprovider/lifecycle", "nomadprovider/probes"},
		"nomadprovider/agents":      {"nomadprovider/lifecycle", "nomadprovider/node", "nomadprovider/probes"},
	} {
		all := dependencies(t, "./"+name)
		for _, other := range forbidden {
			if slices.Contains(all, module+other) {
				t.Errorf("%s depends on %s", name, other)
			}
		}
	}
}

// The program in the container image has neither the local cluster nor Docker's client.
func TestImageHasNoDevCluster(t *testing.T) {
	for _, path := range dependencies(t, "-tags=nodev", "./cmd/nomad-kubelet") {
		if path == module+"internal/cli/devcluster" || path == "github.com/moby/moby/client" {
			t.Errorf("the program in the image imports %s", path)
		}
	}
}

// The guest program runs in any Linux guest, so it is static even if cgo is on.
func TestGuestProgramNeedsNoCgo(t *testing.T) {
	t.Setenv("GOOS", "linux")
	t.Setenv("GOARCH", "amd64")
	for _, path := range dependencies(t, "./cmd/nomad-kubelet-guest") {
		if slices.Contains([]string{"net", "os/user", "plugin", "runtime/cgo"}, path) {
			t.Errorf("the guest program imports %s", path)
		}
	}
}

// dependencies returns the output of go list -deps with the given arguments.
func dependencies(t *testing.T, args ...string) []string {
	t.Helper()
	list := exec.Command("go", append([]string{"list", "-deps"}, args...)...)
	list.Dir = "../.."
	out, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.Fields(string(out))
}
