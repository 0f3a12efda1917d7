package translate

import (
	"regexp"
	"slices"
	"strconv"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmupload"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// RuntimesAttribute is the client attribute with the runtimes of the Docker engine, separated by commas.
const RuntimesAttribute = "driver.docker.runtimes"

// checkRuntime rejects a pod whose configuration would replace nomad-kubelet's runtime.
func (b *builder) checkRuntime(class string) {
	switch other, set := b.runtime.Config["runtime"]; {
	case !set || b.runtime.Driver != DriverDocker || other == b.dockerRuntime():
	case b.ownKernel():
		b.reject("spec.runtimeClassName", "virtualNodes[].runtimes[%q].config.runtime is %v, which would replace the "+
			"sandbox: remove the key", class, other)
	default:
		b.reject("spec.runtimeClassName", "virtualNodes[].runtimes[%q].config.runtime is %v, which would show Nomad's "+
			"tokens to the pod and omit its volumes: remove the key. For gVisor, use the RuntimeClass %s",
			class, other, SandboxClass)
	}
}

// dockerRuntime returns the name under which Docker knows the runtime for the pod.
func (b *builder) dockerRuntime() string {
	switch {
	case b.sandboxed():
		return runtimespec.SandboxRuntime
	case b.inVM():
		return vmpod.Runtime
	}
	return runtimespec.Runtime
}

// setRuntime makes the container start with nomad-kubelet's runtime, and constrains the job to clients that have it.
func (b *builder) setRuntime(c *container) {
	c.config["runtime"] = b.dockerRuntime()
	c.runtimeSpec.Log, c.runtimeSpec.Offline = b.logName(c), b.ownKernel() && b.offline()
	c.runtimeSpec.Processes, c.runtimeSpec.MeasureDisk = max(b.in.Node.ProcessLimit, 0), b.limitsDisk()
	c.runtimeSpec.Mounts, c.runtimeSpec.Resolver, c.runtimeSpec.ResolverAdds = len(b.awaited) > 0, b.resolver, b.resolverAdds
	if c.task.Env == nil {
		c.task.Env = map[string]string{}
	}
	if b.ownKernel() {
		b.setKernel(c)
	}
	c.task.Env[runtimespec.Variable] = c.runtimeSpec.Encode()
	b.constrain(api.Constraint{
		LTarget: "${attr." + RuntimesAttribute + "}", Operand: "regexp",
		RTarget: "(^|,)" + regexp.QuoteMeta(b.dockerRuntime()) + "(,|$)",
	})
	b.requireAgent()
}

func (b *builder) logName(c *container) string {
	return runtimespec.LogName(b.pod.Namespace, b.pod.Name, string(b.pod.UID), c.Name)
}

// requireAgent constrains the job to clients whose agent knows its layout.
func (b *builder) requireAgent() {
	versions := ">= " + strconv.Itoa(OldestAgent)
	if _, local := logging(b.runtime.Config["logging"], &b.in.Node); local && b.runtime.Driver == DriverDocker {
		versions = ">= " + strconv.Itoa(agentversion.LocalLogs)
	} else if b.resolver != "" {
		versions = ">= " + strconv.Itoa(agentversion.Resolver)
	} else if b.machine != nil && (b.pod.Annotations[AnnotationVMOnStop] == vmOnRequest || b.pod.Annotations[vmlan.Name] != "" ||
		b.machine.Image != nil && vmupload.Is(b.machine.Image.Source)) {
		versions = ">= " + strconv.Itoa(agentversion.VMCommand)
	} else if b.machine != nil && b.machine.Definition >= vmdefinition.Third {
		versions = ">= " + strconv.Itoa(agentversion.ThirdMachine)
	} else if b.agentNamespaces() != "" {
		versions = ">= " + strconv.Itoa(agentversion.Namespaces)
	} else if b.ownKernel() {
		versions = ">= " + strconv.Itoa(agentversion.PodKernels)
	} else if b.machine != nil && b.vmKeepsAddress() {
		versions = ">= " + strconv.Itoa(agentversion.KeptAddress)
	} else if b.machine != nil && b.machine.Definition >= vmdefinition.Second {
		versions = ">= " + strconv.Itoa(agentversion.SecondMachine)
	} else if b.hasInputs() || b.vmNeedsNewAgent() {
		versions = ">= " + strconv.Itoa(InputsAgent)
	}
	b.constrain(api.Constraint{LTarget: "${meta." + AgentMeta + "}", Operand: "version", RTarget: versions})
}

// requireReadiness keeps a new pod off the clients on which it would not work. The further jobs of a running pod lack
// these constraints.
func (b *builder) requireReadiness() {
	avoid := func(p readiness.Problem, applies bool) {
		if applies {
			b.constrain(api.Constraint{LTarget: p.Attribute(), Operand: "is_not_set"})
		}
	}
	avoid(readiness.Agent, b.runtime.Driver != DriverMock)
	avoid(readiness.Runtime, b.runtime.Driver == DriverDocker && !b.ownKernel())
	avoid(readiness.Sandbox, b.sandboxed())
	avoid(readiness.VMPod, b.inVM())
	avoid(readiness.Namespaces, b.agentNamespaces() != "")
	avoid(readiness.Network, b.ownAddress() && b.in.Node.Network == NetworkNetbridge)
}

// requireCurrentClient keeps the job off the clients of earlier releases, which would ignore a part of it.
func (b *builder) requireCurrentClient() {
	b.constrain(api.Constraint{
		LTarget: "${meta." + AgentMeta + "}", Operand: "version", RTarget: ">= " + strconv.Itoa(agentversion.Mounts),
	})
}

func (b *builder) constrain(k api.Constraint) {
	if !slices.ContainsFunc(b.job.Constraints, func(have *api.Constraint) bool { return *have == k }) {
		b.job.Constraints = append(b.job.Constraints, &k)
	}
}

// mountPoint returns the path where Docker must mount a volume. Usually, that is the path from the pod spec.
func (c *container) mountPoint(v *volume, target string) string {
	expanded := v.requested && hasReference(target)
	if !slices.Contains(reservedMounts, target) && !expanded {
		return target
	}
	// Docker rejects a second mount at a path that is in use, and Nomad expands the path of a volume that it mounts. So
	// use a temporary path. The runtime later moves the volume to the right place.
	if c.runtimeSpec.Moved == nil {
		c.runtimeSpec.Moved = map[string]string{}
	}
	at := runtimespec.StagingDir + strconv.Itoa(len(c.runtimeSpec.Moved))
	c.runtimeSpec.Moved[at] = target
	return at
}
