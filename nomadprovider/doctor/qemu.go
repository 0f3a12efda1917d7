package doctor

import (
	"slices"
	"strings"

	versions "k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// qemuOptions returns the options that each VM has with a version of qemu.
func qemuOptions(qemu string) []string {
	options := []string{"-m", "-smp", "-device", "-action", "-chardev", "-serial", "-drive", "-netdev", "-sandbox"}
	switch v, err := versions.ParseGeneric(qemu); {
	case err != nil || v.LessThan(versions.MajorMinor(9, 0)):
		return append(options, "-mon", "-chroot", "-runas")
	case v.LessThan(versions.MajorMinor(9, 1)):
		return append(options, "-mon", "-run-with", "-runas")
	case v.LessThan(versions.MajorMinor(12, 0)):
		return append(options, "-mon", "-run-with")
	}
	return append(options, "-monitor", "-qmp", "-run-with")
}

// optionalQemuOptions are those of annotations and of machine_type.
var optionalQemuOptions = []string{
	"-S", "-kernel", "-initrd", "-append", "-machine", "-vnc", "-tpmdev", "-mem-path", "-mem-prealloc",
}

// qemuArguments checks the args_allowlist of the qemu plugin. An empty list allows everything.
func qemuArguments(r *report.Report, where string, c poolClient, agent *agentSelf) {
	const what = "qemu args_allowlist"
	allowed := agent.plugin(translate.DriverQemu).list("args_allowlist")
	if len(allowed) == 0 || !slices.Contains(drivers(c), translate.DriverQemu) {
		return
	}
	missing := func(options []string) []string {
		return slices.DeleteFunc(slices.Clone(options), func(o string) bool { return slices.Contains(allowed, o) })
	}
	required, optional := missing(qemuOptions(c.node.Attributes["driver.qemu.version"])), missing(optionalQemuOptions)
	add := func(used bool, options ...string) {
		if used {
			required = append(required, missing(options)...)
		} else {
			optional = append(optional, missing(options)...)
		}
	}
	add(c.node.Meta[vmdefinition.CPUMeta] != "", "-cpu")
	add(c.node.Meta[vmdefinition.FirmwareMeta] == "true", "-uuid", "-global")
	add(c.node.Meta[vmdefinition.MachineMeta] != "", vmdefinition.ThirdOptions...)
	var all []string // some options have two uses
	for _, option := range slices.Concat(required, optional) {
		if !slices.Contains(all, option) {
			all = append(all, option)
		}
	}
	check := report.Check{Where: where, What: what, Result: report.Fail,
		Found:      "missing: " + strings.Join(all, ", "),
		Breaks:     "VMs fail to start on this client",
		Remedy:     `add them to plugin "qemu" { config { args_allowlist } }`,
		SideEffect: "all qemu jobs can use these options"}
	switch {
	case len(required) > 0:
	case len(optional) > 0:
		check.Result, check.Breaks = report.Warn, "VMs lack the features that need these options (docs/design/vm-security.md)"
	default:
		r.OK(where, what, "complete")
		return
	}
	r.Add(check)
}
