package hostcheck

import (
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

const (
	// NomadBridge is the default name of the bridge for pods outside the pod network.
	NomadBridge = "nomad"
	// ModulesFile and SysctlFile turn on br_netfilter at each boot. They are relative to /etc.
	ModulesFile = "modules-load.d/nomad-kubelet.conf"
	SysctlFile  = "sysctl.d/90-nomad-kubelet-bridge.conf"
	// BridgeFilterRemedy turns on br_netfilter for good.
	BridgeFilterRemedy = "run modprobe br_netfilter && sysctl -w net.bridge.bridge-nf-call-iptables=1; for the next boot, " +
		"nomad-kubelet client-setup writes /etc/" + ModulesFile + " and /etc/" + SysctlFile
)

// Firewalld returns a warning if firewalld runs, and one of the devices is not in its zone "trusted". Its chains accept
// by default, but end with a rule that rejects. Only root can read them.
func Firewalld(where string, devices ...string) []report.Check {
	trusted, running := firewalldTrusts()
	untrusted := slices.DeleteFunc(slices.Clone(devices), func(d string) bool { return slices.Contains(trusted, d) })
	if !running || len(untrusted) == 0 {
		return nil
	}
	// A reload would also apply the permanent settings, but can delete the rules of running pods.
	trust := "firewall-cmd --zone=trusted --add-interface=" + strings.Join(untrusted, " --add-interface=")
	return []report.Check{{Where: where, What: "firewalld", Result: report.Warn,
		Found:      "not in the zone trusted: " + strings.Join(untrusted, ", "),
		Breaks:     "pods cannot reach other machines, unless your own rules allow it",
		Remedy:     trust + "\n" + trust + " --permanent",
		SideEffect: "pods can reach all ports of this machine"}}
}

// CNIPluginsRemedy is for a Nomad client that lacks CNI plugins. It names no package, because Nomad does not report
// plugins that print no version, and from 1.8 on places no job with a bridge network without that report.
const CNIPluginsRemedy = "unpack a release of https://github.com/containernetworking/plugins into /opt/cni/bin, " +
	"or add the directory of the plugins to cni_path; then restart Nomad\n" +
	"Nomad ignores plugins that print no version, such as those of Ubuntu 22.04's containernetworking-plugins"
