package doctor

import (
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/report"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// sandboxRuntime checks whether a client can run pods in gVisor. agent is nil if its settings are unknown.
func sandboxRuntime(r *report.Report, where string, c poolClient, agent *agentSelf) {
	const what = "gVisor"
	switch {
	case c.vn.Runtimes[translate.SandboxClass].Driver != translate.DriverDocker:
	case !slices.Contains(strings.Split(c.node.Attributes[translate.RuntimesAttribute], ","), runtimespec.SandboxRuntime):
		r.Add(report.Check{Where: where, What: what, Result: report.Warn, Found: "not installed",
			Breaks: "this client gets no pods with the RuntimeClass " + translate.SandboxClass, Remedy: gvisor.Install})
	case agent != nil && !slices.Contains(agent.plugin("docker").list("allow_runtimes"), runtimespec.SandboxRuntime):
		r.Add(report.Check{Where: where, What: what, Result: report.Fail,
			Found:  "allow_runtimes lacks " + runtimespec.SandboxRuntime,
			Breaks: "sandboxed pods fail to start on this client",
			Remedy: `add "` + runtimespec.SandboxRuntime + `" to plugin "docker" { config { allow_runtimes } }, and ` +
				"restart Nomad"})
	default:
		r.OK(where, what, "installed")
	}
}
