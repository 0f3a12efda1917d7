package doctor

import (
	"maps"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod/vmparts"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// vmPodRuntime checks whether a client can run VM pods. agent is nil if its settings are unknown. Only a client with KVM is
// expected to, unless the configuration asks for these pods.
func vmPodRuntime(r *report.Report, where string, c poolClient, agent *agentSelf) {
	const what = "VM pods"
	runtimes := slices.DeleteFunc(slices.Collect(maps.Values(c.vn.Runtimes)), func(r translate.Runtime) bool { return !r.VMPod })
	emulates := slices.ContainsFunc(runtimes, func(r translate.Runtime) bool { return r.AllowEmulation })
	kvm := c.node.Meta[translate.AcceleratorMeta] == translate.AcceleratorKVM
	installed := slices.Contains(strings.Split(c.node.Attributes[translate.RuntimesAttribute], ","), vmpod.Runtime)
	check := report.Check{Where: where, What: what, Result: report.Warn,
		Breaks: "this client gets no pods with the RuntimeClass " + vmpod.Class}
	switch cause := readiness.VMPod.In(c.node.Meta); {
	case len(runtimes) == 0 || !installed && !kvm && !emulates && !c.vn.Runtimes[c.vn.SandboxClass].VMPod:
		return
	case !installed:
		check.Found, check.Remedy = "not installed", vmpod.Install
	case !kvm && !emulates:
		check.Found, check.Remedy = "the client lacks KVM", "give it /dev/kvm. For tests, set allowEmulation (docs/pods/vm-pods.md)"
	case agent != nil && !slices.Contains(agent.plugin("docker").list("allow_runtimes"), vmpod.Runtime):
		check.Result, check.Found, check.Breaks = report.Fail, "allow_runtimes lacks "+vmpod.Runtime, "VM pods fail to start on this client"
		check.Remedy = `add "` + vmpod.Runtime + `" to plugin "docker" { config { allow_runtimes } }, and restart Nomad`
	case strings.Contains(cause, "virtiofsd"): // no failure, because client-setup adds the runtime without being asked
		check.Found, check.Remedy = strings.TrimSuffix(cause, ": "+vmparts.InstallVirtiofsd), vmparts.InstallVirtiofsd
	case unready(r, where, what, readiness.VMPod, c):
		return
	default:
		r.OK(where, what, "installed")
		return
	}
	r.Add(check)
}
