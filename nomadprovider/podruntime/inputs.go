package podruntime

import (
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// inputsOf returns the directory with the inputs of a container, and its task. name is the container's Docker name.
func inputsOf(name string, want *runtimespec.Container) (dir inputs.Dir, task string) {
	allocation, task := assume.SplitContainerName(name)
	return inputs.In(podfiles.Dir(podAllocation(allocation, want))), task
}

// applyInputs gives a process the environment and the arguments from the inputs. It completes the sub-paths in want.
func applyInputs(in *inputs.Container, process object, want *runtimespec.Container, address string) error {
	var env, args []string
	if err := errors.Join(process.get("env", &env), process.get("args", &args)); err != nil {
		return err
	}
	// The pod's words are the last ones. Docker has put the image's entry point before them, if it applies.
	args = args[:max(0, len(args)-len(in.Words))]
	for _, word := range in.Words {
		args = append(args, strings.ReplaceAll(word, runtimespec.PodAddress, address))
	}
	var own []string
	for _, v := range in.Env {
		if !want.GPU || !strings.HasPrefix(v, runtimespec.VisibleDevices+"=") {
			own = append(own, strings.ReplaceAll(v, runtimespec.PodAddress, address))
		}
	}
	for target, expanded := range in.SubPaths {
		sub, ok := want.SubPaths[target]
		if !ok || !filepath.IsLocal(expanded) {
			return fmt.Errorf("the subPath of the volume at %s is invalid", target)
		}
		sub.Path = path.Join(sub.Path, expanded)
		want.SubPaths[target] = sub
	}
	return errors.Join(process.set("args", args), process.set("env", override(env, own)))
}

// override returns an environment with the variables of both lists. Those of the second one take precedence.
func override(env, with []string) []string {
	names := map[string]bool{}
	for _, v := range with {
		name, _, _ := strings.Cut(v, "=")
		names[name] = true
	}
	return append(slices.DeleteFunc(env, func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return names[name]
	}), with...)
}

// inheritEnvironment gives a command in a container the environment with which the container has started.
func (c *call) inheritEnvironment(process object) error {
	spec, err := c.ownSpec()
	if err != nil {
		return err
	}
	var main struct{ Env []string }
	var env []string
	if err := errors.Join(spec.get("process", &main), process.get("env", &env)); err != nil {
		return err
	}
	return process.set("env", override(env, main.Env))
}

// pidNamespace returns the path of the PID namespace that a container joins, or "" if it keeps its own.
func pidNamespace(in *inputs.Container, want *runtimespec.Container, pod *pod, dataRoot string) (string, error) {
	switch {
	case in.SharePID && pod.proc != "":
		return filepath.Join(pod.proc, "ns/pid"), nil
	case in.Target == "":
		return "", nil
	}
	var state struct{ Pid int }
	run, err := podruns.System.Read(assume.ContainerName(want.Allocation, in.Target))
	if err == nil && run.Running() {
		var target object
		if target, err = read(assume.ContainerConfig(dataRoot, run.ID)); err == nil {
			err = target.get("State", &state)
		}
	}
	if state.Pid == 0 {
		return "", errors.Join(fmt.Errorf("target container %q is not running", in.Target), err)
	}
	return filepath.Join("/proc", strconv.Itoa(state.Pid), "ns/pid"), nil
}
