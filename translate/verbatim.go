package translate

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// Nomad replaces ${...} in many parts of a job, and only a driver's configuration has an escape; see [escapeHCL]. In
// the network, in metadata, in variables and in a volume_mount, even $${...} is replaced. So a pod's text reaches these
// parts only if it has no such reference.

// hasReference reports whether Nomad could replace a part of s.
func hasReference(s string) bool { return strings.Contains(s, "${") }

// verbatim rejects a field whose values go into the job as they are, if one has a reference.
func (b *builder) verbatim(field string, values ...string) {
	for _, s := range values {
		if hasReference(s) {
			b.reject(field, "must not contain ${, which Nomad would replace: remove it")
			return
		}
	}
}

// checkVerbatim checks the text of a finished job with the given containers. The API server refuses a reference in most
// of these fields, but a dry run has no API server.
func (b *builder) checkVerbatim(containers ...*container) {
	spec := &b.pod.Spec
	b.verbatim("metadata", b.pod.Name, b.pod.Namespace, string(b.pod.UID))
	b.verbatim("spec.hostname", spec.Hostname)
	b.verbatim("spec.hostnameOverride", firstSet(spec.HostnameOverride))
	b.verbatim("spec.subdomain", spec.Subdomain)
	dns := firstSet(spec.DNSConfig)
	b.verbatim("spec.dnsConfig.nameservers", dns.Nameservers...)
	b.verbatim("spec.dnsConfig.searches", dns.Searches...)
	b.verbatim("spec.dnsConfig.options", mergeOptions(nil, dns.Options)...)
	for _, c := range containers {
		b.verbatim(c.path+".name", c.Name)
		for _, list := range []corev1.ResourceList{c.Resources.Requests, c.Resources.Limits} {
			for name := range list {
				b.verbatim(c.path+".resources", string(name))
			}
		}
	}
	for _, name := range sortedKeys(b.group.Volumes) {
		field, options := "spec.volumes["+name+"]", firstSet(b.group.Volumes[name].MountOptions)
		b.verbatim(field+".name", name)
		b.verbatim(field+".persistentVolume.csi.fsType", options.FSType)
		b.verbatim(field+".persistentVolume.mountOptions", options.MountFlags...)
	}
	b.verbatim("spec.volumes.persistentVolume.csi.volumeAttributes["+AttributeClient+"]", b.client)
}
