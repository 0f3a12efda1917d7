package translate

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/clientegress"
)

// PoliciesMeta is a client metadata key. Its value is [NetbridgeReady] if the client enforces NetworkPolicies.
const PoliciesMeta = "netbridge_policies"

// ownAddress reports whether the pod has its own network namespace.
func (b *builder) ownAddress() bool {
	return !b.pod.Spec.HostNetwork && b.in.Node.Network != NetworkHost && !b.noNetwork()
}

// underPolicies reports whether netbridge enforces NetworkPolicies for the pod.
func (b *builder) underPolicies() bool {
	return b.ownAddress() && b.in.Node.Network == NetworkNetbridge && b.in.Node.NetworkPolicies
}

// noNetwork reports whether the pod uses the mock driver, which cannot join a network namespace.
func (b *builder) noNetwork() bool { return b.runtime.Driver == DriverMock }

// network sets the group's network: mode, host ports, DNS and host name.
func (b *builder) network() {
	n := &api.NetworkResource{Mode: "host"}
	byNomad := b.ownAddress() && b.agentNamespaces() == ""
	if byNomad {
		n.Mode = string(cmp.Or(b.in.Node.Network, NetworkBridge))
	}
	if b.ownAddress() {
		b.requireNetbridge()
		b.requireFence()
	}
	b.hostPorts(n)
	if n.DNS = b.dns(); b.resolverAdds {
		b.constrain(api.Constraint{
			LTarget: "${meta." + AgentMeta + "}", Operand: "version", RTarget: ">= " + strconv.Itoa(agentversion.AddedResolver),
		})
	}
	if runtimeResolves(&b.in) || b.resolverAdds {
		b.resolver, n.DNS = resolverLines(n.DNS), nil
	}
	if b.runtime.Driver == DriverDocker && byNomad {
		n.Hostname = b.hostname()
	}
	b.group.Networks = []*api.NetworkResource{n}
}

// runtimeResolves reports whether the name servers go to the runtime. A pod without a pause container then needs no
// network in its job. That would have the mode host, which a Nomad namespace can forbid.
func runtimeResolves(in *Inputs) bool {
	agent := agentversion.Version(cmp.Or(in.Node.Agent, in.Node.NewestAgent))
	return in.Layout >= layoutNamespaces && !agent.Lacks(agentversion.Resolver)
}

// resolverLines returns [runtimespec.Container.Resolver].
func resolverLines(d *api.DNSConfig) (lines string) {
	if d == nil {
		return ""
	}
	if len(d.Searches) > 0 {
		lines = "search " + strings.Join(d.Searches, " ") + "\n"
	}
	for _, server := range d.Servers {
		lines += "nameserver " + server + "\n"
	}
	if len(d.Options) > 0 {
		lines += "options " + strings.Join(d.Options, " ") + "\n"
	}
	return lines
}

// requireNetbridge restricts a pod on the pod network to clients whose metadata says that netbridge is ready.
//
// A client without free pod addresses is not ready, so Nomad avoids that client. When a client becomes ready, the
// change of its metadata makes Nomad retry the pending jobs.
func (b *builder) requireNetbridge() {
	if b.in.Node.Network != NetworkNetbridge {
		return
	}
	b.constrain(api.Constraint{LTarget: "${meta." + NetbridgeMeta + "}", Operand: "=", RTarget: NetbridgeReady})
	if b.in.Node.NetworkPolicies {
		b.constrain(api.Constraint{LTarget: "${meta." + PoliciesMeta + "}", Operand: "=", RTarget: NetbridgeReady})
		if (b.ownKernel() || b.runtime.Driver == DriverQemu) && !b.in.Node.PoliciesExemptClient {
			b.constrain(clientegress.Constraint())
		}
	}
}

// dropEmptyNetwork removes the group's network block if the block has only default values.
func (b *builder) dropEmptyNetwork() {
	if n := b.group.Networks[0]; n.Mode == "host" && len(n.ReservedPorts) == 0 && n.DNS == nil {
		b.group.Networks = nil
	}
}

// hostPorts reserves each hostPort of the pod's containers on the Nomad client.
func (b *builder) hostPorts(n *api.NetworkResource) {
	taken := map[int32]int32{}
	for _, c := range b.containers() {
		for _, p := range c.Ports {
			field := fmt.Sprintf("%s.ports[%d]", c.path, p.ContainerPort)
			if p.HostPort == 0 {
				if b.in.Node.Network == NetworkHost && !b.pod.Spec.HostNetwork {
					b.note(field, "is a port of the Nomad client, because pods of this virtual node use the client's network")
				}
				continue
			}
			b.hostPort(n, taken, p, field)
		}
	}
}

func (b *builder) hostPort(n *api.NetworkResource, taken map[int32]int32, p corev1.ContainerPort, field string) {
	host := &b.in.Node.HostAccess
	allowed := host.HostPorts || b.pod.Spec.HostNetwork && (host.HostNetwork || b.in.Node.Network == NetworkHost)
	if !allowed {
		b.reject(field+".hostPort",
			"ports of the Nomad client are not allowed: set virtualNodes[].hostAccess.hostPorts")
	}
	mapped := !b.pod.Spec.HostNetwork // otherwise, the API server has filled in hostPort
	if mapped && p.Protocol == corev1.ProtocolSCTP {
		b.reject(field+".protocol", "Nomad maps only TCP and UDP ports")
	}
	if mapped && p.HostIP != "" && p.HostIP != "0.0.0.0" && p.HostIP != "::" {
		b.reject(field+".hostIP", "Nomad reserves a port on all addresses of the client: remove hostIP")
	}
	if !b.ownAddress() && p.HostPort != p.ContainerPort { // Kubernetes has the same rule for hostNetwork
		b.reject(field+".hostPort", "ports cannot be mapped in the client's network: set hostPort to %d", p.ContainerPort)
	}
	to, seen := taken[p.HostPort]
	switch {
	case seen && to == p.ContainerPort:
		return // Nomad maps TCP and UDP together
	case seen:
		b.reject(field+".hostPort",
			"port %d is mapped to two container ports, but Nomad maps TCP and UDP to the same one", p.HostPort)
		return
	}
	taken[p.HostPort] = p.ContainerPort
	port := api.Port{Label: fmt.Sprintf("p%d", p.HostPort), Value: int(p.HostPort)}
	if b.ownAddress() {
		port.To = int(p.ContainerPort)
	}
	n.ReservedPorts = append(n.ReservedPorts, port)
	if b.ownAddress() && b.in.Node.Network == NetworkNetbridge {
		b.noteCommon(field+".hostPort", "works only on clients whose netbridge agent has cni.hostPorts set")
	}
}

// dns returns the pod's DNS configuration. It follows the kubelet's DNS policies (pkg/kubelet/network/dns). It returns
// nil if the pod uses the DNS settings of the Nomad client.
func (b *builder) dns() *api.DNSConfig {
	spec := &b.pod.Spec
	policy := spec.DNSPolicy
	if policy == "" || policy == corev1.DNSClusterFirst && spec.HostNetwork {
		policy = corev1.DNSClusterFirst
		if spec.HostNetwork {
			policy = corev1.DNSDefault
		}
	}
	d := &api.DNSConfig{}
	switch policy {
	case corev1.DNSClusterFirst, corev1.DNSClusterFirstWithHostNet:
		if len(b.in.Node.ClusterDNS) == 0 {
			b.noteCommon("spec.dnsPolicy", "the client's DNS is used, because virtualNodes[].clusterDNS is not set")
			break
		}
		d.Servers = slices.Clone(b.in.Node.ClusterDNS)
		if domain := b.in.Node.ClusterDomain; domain != "" {
			d.Searches = []string{b.pod.Namespace + ".svc." + domain, "svc." + domain, domain}
		}
		d.Options = []string{"ndots:5"}
	case corev1.DNSNone:
		if spec.DNSConfig == nil {
			b.reject("spec.dnsConfig", "is required when dnsPolicy is None")
		}
	}
	if c := spec.DNSConfig; c != nil {
		switch listed := len(c.Nameservers)+len(c.Searches) > 0; {
		case len(d.Servers) > 0 || policy == corev1.DNSNone:
		case b.runtime.Driver == DriverDocker:
			b.resolverAdds = listed || len(c.Options) > 0
		case listed:
			b.reject("spec.dnsConfig", "would replace the client's name servers or search domains, because only a "+
				"container can add to them: set dnsPolicy: None, and list all")
		}
		d.Servers = withNameservers(d.Servers, c.Nameservers)
		d.Searches = unique(append(d.Searches, c.Searches...))
		d.Options = mergeOptions(d.Options, c.Options)
		if len(strings.Join(mergeOptions(nil, c.Options), " ")) > maxOptionChars {
			b.reject("spec.dnsConfig.options", "have more than %d characters: use fewer", maxOptionChars)
		}
	}
	b.dnsLimits(d)
	if len(d.Servers)+len(d.Searches)+len(d.Options) == 0 {
		return nil
	}
	return d
}

// withNameservers returns the name servers of the virtual node, and then those of the pod. The pod network puts the
// client's cache, which has a link-local address, before the cluster's DNS. A kubelet's pod has only the latter. So the
// cache is left out if the pod needs its place.
func withNameservers(cluster, own []string) []string {
	all := unique(slices.Concat(cluster, own))
	if len(cluster) > 1 && len(all) > maxNameservers && net.ParseIP(cluster[0]).IsLinkLocalUnicast() {
		return unique(slices.Concat(cluster[1:], own))
	}
	return all
}

// maxOptionChars limits the options of resolv.conf, which Nomad writes for each container. Kubernetes has no limit.
const maxOptionChars = 4096

// The kubelet's limits for resolv.conf (pkg/apis/core/validation).
const (
	maxNameservers     = 3
	maxSearchPaths     = 32
	maxSearchListChars = 2048
)

// dnsLimits drops the name servers and search paths that exceed the limits, and adds notes with the kubelet's messages
// (pkg/kubelet/network/dns, formDNSSearchFitsLimits and formDNSNameserversFitsLimits).
func (b *builder) dnsLimits(d *api.DNSConfig) {
	if len(d.Servers) > maxNameservers {
		d.Servers = d.Servers[:maxNameservers]
		b.note("spec.dnsConfig.nameservers",
			"Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: %s",
			strings.Join(d.Servers, " "))
	}
	n := min(len(d.Searches), maxSearchPaths)
	for len(strings.Join(d.Searches[:n], " ")) > maxSearchListChars {
		n--
	}
	if n < len(d.Searches) {
		d.Searches = d.Searches[:n]
		b.note("spec.dnsConfig.searches",
			"Search Line limits were exceeded, some search paths have been omitted, the applied search line is: %s",
			strings.Join(d.Searches, " "))
	}
}

func unique(in []string) []string {
	var out []string
	for _, s := range in {
		if !slices.Contains(out, s) {
			out = append(out, s)
		}
	}
	return out
}

// mergeOptions merges resolver options. An option of the pod replaces one of the same name.
func mergeOptions(base []string, add []corev1.PodDNSConfigOption) []string {
	values, order := map[string]string{}, []string{}
	set := func(name, rendered string) {
		if _, ok := values[name]; !ok {
			order = append(order, name)
		}
		values[name] = rendered
	}
	for _, o := range base {
		name, _, _ := strings.Cut(o, ":")
		set(name, o)
	}
	for _, o := range add {
		if o.Value != nil && *o.Value != "" {
			set(o.Name, o.Name+":"+*o.Value)
		} else {
			set(o.Name, o.Name)
		}
	}
	var out []string
	for _, name := range order {
		out = append(out, values[name])
	}
	return out
}

// maxHostname is the kernel's limit for a host name, in bytes.
const maxHostname = 64

// maxLabel is the length of the longest part of a DNS name.
const maxLabel = 63

// hostname returns the pod's host name, as the kubelet's GeneratePodHostNameAndDomain does.
func (b *builder) hostname() string {
	spec := &b.pod.Spec
	if o := spec.HostnameOverride; o != nil && *o != "" {
		if len(*o) > maxLabel && !strings.Contains(*o, ".") {
			b.reject("spec.hostnameOverride", "Nomad accepts at most %d characters without a dot: shorten it", maxLabel)
		}
		return *o
	}
	short := b.shortHostname()
	if !isTrue(spec.SetHostnameAsFQDN) || spec.Subdomain == "" {
		return short
	}
	fqdn := b.fqdn()
	if len(fqdn) > maxHostname {
		b.reject("spec.setHostnameAsFQDN", "Failed to construct FQDN from Pod hostname and cluster domain, "+
			"FQDN %s is too long (%d characters is the max, %d characters requested)",
			fqdn, maxHostname, len(fqdn))
		return short
	}
	return fqdn
}

func (b *builder) shortHostname() string {
	if b.pod.Spec.Hostname != "" {
		return b.pod.Spec.Hostname
	}
	h := b.pod.Name
	if len(h) > maxLabel {
		h = strings.TrimRight(h[:maxLabel], "-.")
	}
	return h
}

// fqdn returns the pod's name in the cluster's DNS.
func (b *builder) fqdn() string {
	return strings.Join([]string{
		b.shortHostname(), b.pod.Spec.Subdomain, b.pod.Namespace, "svc", b.in.Node.ClusterDomain,
	}, ".")
}
