package translate

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

const textAlpha = "this alpha feature is not supported: remove it"

// rejectAlphaFields rejects fields that the API server of Kubernetes 1.37 accepts only with an alpha feature gate.
func (b *builder) rejectAlphaFields() {
	for i, v := range b.pod.Spec.Volumes {
		if v.EmptyDir != nil && v.EmptyDir.Mode != nil {
			b.reject(fmt.Sprintf("spec.volumes[%d].emptyDir.mode", i), textAlpha)
		}
		if setsFileOwner(v.VolumeSource) {
			b.reject(fmt.Sprintf("spec.volumes[%d]", i), "user and defaultUser are not supported: use fsGroup")
		}
	}
	for i := range b.pod.Spec.InitContainers {
		b.rejectAlphaContainer(fmt.Sprintf("spec.initContainers[%d]", i), &b.pod.Spec.InitContainers[i])
	}
	for i := range b.pod.Spec.Containers {
		b.rejectAlphaContainer(fmt.Sprintf("spec.containers[%d]", i), &b.pod.Spec.Containers[i])
	}
}

func (b *builder) rejectAlphaContainer(field string, c *corev1.Container) {
	for i, m := range c.VolumeMounts {
		if len(m.BindMountOptions) > 0 {
			b.reject(fmt.Sprintf("%s.volumeMounts[%d].bindMountOptions", field, i), textAlpha)
		}
	}
	probe := func(name string, p *corev1.Probe) {
		switch {
		case p == nil:
		case p.HTTPGet != nil && nonDefault(p.HTTPGet.Protocol, corev1.HTTPProtocolHTTP1):
			b.reject(field+name+".httpGet.protocol", textAlpha)
		case p.GRPC != nil && nonDefault(p.GRPC.Mode, corev1.GRPCProbeModePlaintext):
			b.reject(field+name+".grpc.mode", textAlpha)
		}
	}
	probe(".startupProbe", c.StartupProbe)
	probe(".livenessProbe", c.LivenessProbe)
	probe(".readinessProbe", c.ReadinessProbe)
}

// setsFileOwner reports whether a volume sets an owner for its files, in the field `defaultUser` or `user`.
func setsFileOwner(v corev1.VolumeSource) bool {
	key := func(k corev1.KeyToPath) bool { return k.User != nil }
	file := func(f corev1.DownwardAPIVolumeFile) bool { return f.User != nil }
	source := func(s corev1.VolumeProjection) bool {
		return s.Secret != nil && slices.ContainsFunc(s.Secret.Items, key) ||
			s.ConfigMap != nil && slices.ContainsFunc(s.ConfigMap.Items, key) ||
			s.DownwardAPI != nil && slices.ContainsFunc(s.DownwardAPI.Items, file) ||
			s.ClusterTrustBundle != nil && s.ClusterTrustBundle.User != nil ||
			s.ServiceAccountToken != nil && s.ServiceAccountToken.User != nil
	}
	return v.Secret != nil && (v.Secret.DefaultUser != nil || slices.ContainsFunc(v.Secret.Items, key)) ||
		v.ConfigMap != nil && (v.ConfigMap.DefaultUser != nil || slices.ContainsFunc(v.ConfigMap.Items, key)) ||
		v.DownwardAPI != nil && (v.DownwardAPI.DefaultUser != nil || slices.ContainsFunc(v.DownwardAPI.Items, file)) ||
		v.Projected != nil && (v.Projected.DefaultUser != nil || slices.ContainsFunc(v.Projected.Sources, source))
}
