package pod

import (
	"os/exec"
	"strings"
	"sync"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
)

// The kernel loads most modules at their first use. This file has those that it does not ask for, and that a node has
// loaded for its own firewall. Each costs time, so a pod gets them only if it can use them.

// loadFirewall prepares the kernel for iptables-legacy. The tables, matches and targets follow on demand.
var loadFirewall = sync.OnceFunc(func() { modprobe("ip_tables", "ip6_tables") })

// sysctlModules has the modules that create sysctls, by the start of their names.
var sysctlModules = map[string]string{
	"net.netfilter.nf_conntrack_": "nf_conntrack", "net.nf_conntrack_max": "nf_conntrack", "net.bridge.": "br_netfilter",
}

func loadForSysctl(name string) {
	for prefix, module := range sysctlModules {
		if strings.HasPrefix(name, prefix) {
			modprobe(module)
		}
	}
}

// modprobe loads those of the modules that the kernel has. As on a node, whoever needs a missing one reports that.
func modprobe(names ...string) {
	_ = exec.Command(guestapi.Modprobe, append([]string{"-qa"}, names...)...).Run()
}
