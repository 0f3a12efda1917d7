package compat

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// Code that runs in the cluster and code that runs on a Nomad client share only the protocol and the formats.
func TestImportsKeepSidesApart(t *testing.T) {
	const module = "github.com/nomad-kubelet/nomad-kubelet/"
	shared := []string{
		"nomadprovider/agentapi", "nomadprovider/podruns", "translate/podspec", "translate/runtimespec", "translate/vmspec",
		// The protocol has types of these two. They stay there, because apidiff takes an alias for a break.
		"nomadprovider/lifecycle", "nomadprovider/probes",
	}
	dependencies := func(packages ...string) []string {
		list := exec.Command("go", append([]string{"list", "-deps"}, packages...)...)
		list.Dir = "../.."
		out, err := list.Output()
		if err != nil {
			t.Fatal(err)
		}
		return strings.Fields(string(out))
	}
	cluster := dependencies("./nomadprovider", "./nomadprovider/doctor")
	for _, path := range dependencies("./cmd/nomad-kubelet-agent", "./cmd/nomad-kubelet-runtime") {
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
