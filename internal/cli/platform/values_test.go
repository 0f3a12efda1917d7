package platform

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// test/install covers each platform on an emulation. These are the cases that it lacks.
func TestValues(t *testing.T) {
	const prefersIP = "--kubelet-preferred-address-types=InternalIP,Hostname"
	cilium := func(selector map[string]string) Cluster {
		d := appsv1.DaemonSet{}
		d.Spec.Template.Labels, d.Spec.Template.Spec.NodeSelector = map[string]string{"k8s-app": "cilium"}, selector
		return Cluster{DaemonSets: []appsv1.DaemonSet{d}}
	}
	arguments := func(program string, args ...string) Cluster {
		return Cluster{Arguments: map[string][]string{program: args}}
	}
	type result struct{ certificates, hostname, hidesOS bool }
	for name, c := range map[string]struct {
		cluster Cluster
		want    result
	}{
		"kubeadm":       {arguments(apiServer, prefersIP), result{}},
		"default order": {arguments(apiServer, "kube-apiserver"), result{hostname: true}},
		"API server verifies": {
			arguments(apiServer, prefersIP, "--kubelet-certificate-authority=a"), result{certificates: true},
		},
		"metrics are verified": {arguments(metricsServer, "--secure-port=1"), result{certificates: true}},
		"metrics are not":      {arguments(metricsServer, "--kubelet-insecure-tls"), result{}},
		"RKE2":                 {Cluster{Version: "v1.34.1+rke2r1"}, result{certificates: true, hostname: true}},
		"Cilium on all nodes":  {cilium(map[string]string{corev1.LabelOSStable: "linux"}), result{hidesOS: true}},
		"Cilium on some":       {cilium(map[string]string{corev1.LabelOSStable: "linux", "a": "b"}), result{}},
	} {
		v := c.cluster.Values()
		_, hidesOS := v.Labels[corev1.LabelOSStable]
		got := result{v.Chart.ApproveCertificates, v.Kubelet.AddressType == corev1.NodeHostName, hidesOS}
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
