package podruntime

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// This file is for pods without a pause container. See docs/design/pod-namespaces.md.

// hasNamespaces reports whether the agent has made the namespaces that a container needs from it. name is its Docker name.
func hasNamespaces(name string, want *runtimespec.Container) bool {
	return want.Namespaces == "" || podruns.System.Sandbox(podAllocation(podruns.Allocation(name), want)).ID != ""
}

// podOf returns the pod of a container with a Docker name.
func podOf(spec object, name string, want *runtimespec.Container) (*pod, error) {
	if want.Namespaces == "" {
		return findPod(spec)
	}
	var linux struct {
		Namespaces  []namespace
		UIDMappings []object
	}
	if err := spec.get("linux", &linux); err != nil {
		return nil, err
	}
	allocation := podAllocation(podruns.Allocation(name), want)
	dir, sandbox := podns.Of(allocation), podruns.System.Sandbox(allocation)
	rootID, err := dir.RootID()
	switch {
	case err != nil:
		return nil, err
	case !validAllocation.MatchString(allocation) || sandbox.ID == "" || (rootID != 0) != (want.Namespaces == podns.Users):
		return nil, errors.New("the agent has not created the pod's namespaces")
	case !slices.Contains(linux.Namespaces, namespace{Type: "network"}):
		return nil, errors.New("the container does not have Docker's network none")
	case len(linux.UIDMappings) > 0:
		return nil, errors.New("with Docker's userns-remap, pods need a pause container: create the pod again")
	}
	ipc := slices.ContainsFunc(linux.Namespaces, func(n namespace) bool { return n.Type == "ipc" })
	return &pod{proc: string(dir), pinned: true, rootID: rootID, address: sandbox.Address, ipc: ipc}, nil
}

// joinPinned puts a container into the network that the agent has made, and keeps Docker from changing it.
func (p *pod) joinPinned(spec object) error {
	if !p.pinned {
		return nil
	}
	linux, hooks := object{}, object{}
	var sysctls map[string]string
	var prestart []object
	if err := errors.Join(
		spec.get("linux", &linux), linux.get("sysctl", &sysctls), spec.get("hooks", &hooks), hooks.get("prestart", &prestart),
	); err != nil {
		return err
	}
	// The agent has set these. Each start would undo a change of the pod, and name groups that a user namespace lacks.
	maps.DeleteFunc(sysctls, func(name, value string) bool { return assume.NetworkSysctls[name] == value })
	prestart = slices.DeleteFunc(prestart, func(hook object) bool {
		var args []string
		return hook.get("args", &args) == nil && slices.Contains(args, assume.NetworkHook)
	})
	return errors.Join(hooks.set("prestart", prestart), spec.set("hooks", hooks), linux.set("sysctl", sysctls),
		spec.set("linux", linux), join(spec, "network", filepath.Join(p.proc, "ns/net")))
}
