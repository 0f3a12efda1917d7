package translate

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// This file rejects the unsupported fields of the pod itself. A field of a container or a volume is rejected where it
// is translated, for example in mounts.go. List each field in docs/reference/pod-fields.md, too.

func (b *builder) reject(field, format string, args ...any) {
	b.rejections = addFinding(b.rejections, Rejection{Field: field, Reason: fmt.Sprintf(format, args...)})
}

// checkPod checks the pod-level fields.
func (b *builder) checkPod() {
	spec, host := &b.pod.Spec, &b.in.Node.HostAccess
	for _, f := range []struct {
		set, allowed bool
		field, key   string
	}{
		{spec.HostNetwork, host.HostNetwork || b.in.Node.Network == NetworkHost, "hostNetwork", "hostNetwork"},
		{spec.HostPID, host.HostPID, "hostPID", "hostPID"},
		{spec.HostIPC, host.HostIPC, "hostIPC", "hostIPC"},
	} {
		if f.set && !f.allowed {
			b.reject("spec."+f.field, "the Nomad client's namespace is not allowed: set virtualNodes[].hostAccess.%s", f.key)
		}
	}
	b.checkUsers()
	b.checkSharedProcesses()
	b.checkPodResources()
	if len(spec.ResourceClaims) > 0 {
		b.reject("spec.resourceClaims", "dynamic resource allocation is not supported")
	}
	if spec.OS != nil && spec.OS.Name == corev1.Windows {
		b.reject("spec.os", "Windows pods are not supported")
	}
	if spec.SchedulingGroup != nil {
		b.note("spec.schedulingGroup", "Nomad places each pod independently")
	}
	b.checkPodSecurity()
	b.rejectAlphaFields()
}
