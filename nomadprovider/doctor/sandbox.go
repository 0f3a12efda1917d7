package doctor

import (
	"maps"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// sandboxRuntime checks whether a client can run pods in gVisor. agent is nil if its settings are unknown.
func sandboxRuntime(r *report.Report, where string, c poolClient, agent *agentSelf) {
	const what = "gVisor"
	isSandbox := func(r translate.Runtime) bool { return r.Sandbox }
	switch {
	case !slices.ContainsFunc(slices.Collect(maps.Values(c.vn.Runtimes)), isSandbox):
	case !slices.Contains(strings.Split(c.node.Attributes[translate.RuntimesAttribute], ","), runtimespec.SandboxRuntime):
		r.Add(report.Check{Where: where, What: what, Result: report.Warn, Found: "not installed",
			Breaks: "this client gets no pods with the RuntimeClass " + translate.SandboxClass, Remedy: gvisor.Install})
	case agent != nil && !slices.Contains(agent.plugin("docker").list("allow_runtimes"), runtimespec.SandboxRuntime):
		r.Add(report.Check{Where: where, What: what, Result: report.Fail,
			Found:  "allow_runtimes lacks " + runtimespec.SandboxRuntime,
			Breaks: "sandboxed pods fail to start on this client",
			Remedy: `add "` + runtimespec.SandboxRuntime + `" to plugin "docker" { config { allow_runtimes } }, and ` +
				"restart Nomad"})
	case unready(r, where, what, readiness.Sandbox, c):
	default:
		r.OK(where, what, "installed")
	}
}

// replacedSandbox reports each virtual node on which the name of the built-in sandbox means something else.
func replacedSandbox(r *report.Report, nodes []config.VirtualNode) {
	for _, n := range nodes {
		if own := n.Runtimes[translate.SandboxClass]; !own.Sandbox && own.Driver == translate.DriverDocker {
			r.Add(report.Check{Where: atKubernetes, What: "runtime " + translate.SandboxClass + " of " + n.Name,
				Result: report.Warn, Found: "is not a sandbox",
				Breaks: "its pods run without gVisor, so the Helm chart omits the RuntimeClass",
				Remedy: "add sandbox: true to the entry in virtualNodes[].runtimes, or rename it"})
		}
	}
}
