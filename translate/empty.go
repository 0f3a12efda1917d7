package translate

import (
	corev1 "k8s.io/api/core/v1"
)

// Templates leave empty objects where nothing is set, and the API server keeps them. So a pointer that is not nil
// does not yet ask for anything.

// nonZero reports whether p points to something other than the zero value.
func nonZero[T comparable](p *T) bool { return p != nil && *p != *new(T) }

// asksForSELinux reports whether a container or its pod sets a part of an SELinux label.
func (b *builder) asksForSELinux(c *container) bool {
	return nonZero(firstSet(c.SecurityContext).SELinuxOptions) ||
		nonZero(firstSet(b.pod.Spec.SecurityContext).SELinuxOptions)
}

func asksForWindows(o *corev1.WindowsSecurityContextOptions) bool {
	return o != nil && (nonZero(o.GMSACredentialSpecName) || nonZero(o.GMSACredentialSpec) || nonZero(o.RunAsUserName) ||
		nonZero(o.HostProcess))
}

func asksForResources(r *corev1.ResourceRequirements) bool {
	if r == nil {
		return false
	}
	for _, list := range []corev1.ResourceList{r.Requests, r.Limits} {
		for _, q := range list {
			if !q.IsZero() {
				return true
			}
		}
	}
	return len(r.Claims) > 0
}

// nonDefault reports whether an optional string is neither empty nor its default.
func nonDefault[T ~string](p *T, byDefault T) bool { return nonZero(p) && *p != byDefault }
