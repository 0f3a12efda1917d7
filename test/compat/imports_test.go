package compat

import (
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
			!strings.HasPrefix(name, "internal/"):
			t.Errorf("both sides import %s", name)
		}
	}
}

// A package does not depend on the packages that build on it, or on a large one for the sake of a helper.
func TestImportsPointDown(t *testing.T) {
	for name, forbidden := range map[string][]string{
		"internal/fleet":            {"nomadprovider/node"},
		"internal/install":          {"nomadprovider"},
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
		if path == module+"internal/devcluster" || path == "github.com/moby/moby/client" {
			t.Errorf("the program in the image imports %s", path)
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
