package translate

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const (
	etcHosts   = "/etc/hosts"
	resolvConf = "/etc/resolv.conf"
)

// domainName returns the pod's name in the cluster's DNS, or "" if it has none.
func (b *builder) domainName() string {
	override := b.pod.Spec.HostnameOverride
	if b.pod.Spec.Subdomain == "" || b.in.Node.ClusterDomain == "" || override != nil && *override != "" {
		return ""
	}
	return b.fqdn()
}

// setHosts gives the container the same /etc/hosts as a kubelet would (pkg/kubelet/kubelet_pods.go,
// managedHostsFileContent).
func (b *builder) setHosts(c *container) {
	if !b.ownAddress() {
		c.runtimeSpec.HostAliases = aliasLines(b.pod)
		// An older runtime ignores that field, and mounts the file of Docker.
		if hosts := hostAliases(b.pod); len(hosts) > 0 {
			c.config["extra_hosts"] = hosts
		}
		return
	}
	head := "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n" +
		"fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n"
	names := b.hostname()
	if fqdn := b.domainName(); fqdn != "" {
		names = fqdn + "\t" + b.shortHostname()
	}
	c.runtimeSpec.Hosts = head + runtimespec.PodAddress + "\t" + names + "\n" + aliasLines(b.pod)
}

// aliasLines returns the part of /etc/hosts with the pod's host aliases.
func aliasLines(pod *corev1.Pod) (text string) {
	if len(pod.Spec.HostAliases) > 0 {
		text = "\n# Entries added by HostAliases.\n"
	}
	for _, a := range pod.Spec.HostAliases {
		text += a.IP + "\t" + strings.Join(a.Hostnames, "\t") + "\n"
	}
	return text
}

// hostAliases returns the pod's host aliases as name:address, for the docker driver's extra_hosts. All containers must
// get the same list, because Nomad writes one /etc/hosts for the whole allocation.
func hostAliases(pod *corev1.Pod) []string {
	var out []string
	for _, a := range pod.Spec.HostAliases {
		for _, name := range a.Hostnames {
			out = append(out, escapeHCL(name+":"+a.IP))
		}
	}
	return out
}
