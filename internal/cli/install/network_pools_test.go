package install

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

func TestRangeOfCilium(t *testing.T) {
	type settings = map[string]string
	for name, c := range map[string]struct {
		label                     string
		config                    settings
		pods, node, client, known string
		values                    map[string]any
		want                      string
	}{
		"default": {want: "[10.0.0.0/10]"},
		"its ConfigMap": {config: settings{"ipam": "cluster-pool", "cluster-pool-ipv4-cidr": "10.0.0.0/8"},
			want: "[10.0.0.0/10]"},
		"own pools": {config: settings{"cluster-pool-ipv4-cidr": "10.0.0.0/20 172.16.0.0/14"},
			pods: "172.17.0.1", want: "[10.0.0.0/20 172.16.0.0/14]"},
		"another mode":   {config: settings{"ipam": "eni"}, want: "[10.0.0.0/16]"},
		"another CNI":    {label: "other", want: "[10.0.0.0/16]"},
		"own burstCIDR":  {values: map[string]any{"burstCIDR": "10.8.0.0/16"}, want: "[10.0.0.0/13]"},
		"own Services":   {values: map[string]any{"serviceCIDR": "10.43.0.0/16"}, want: "[10.0.0.0/11]"},
		"a node":         {node: "10.16.0.4", want: "[10.0.0.0/12]"},
		"a Nomad client": {client: "10.4.0.4", want: "[10.0.0.0/14]"},
		"a close node":   {node: "10.0.200.4", want: "[10.0.0.0/16]"},
		"a late pod":     {pods: "10.200.0.1", want: "[10.0.0.0/10 10.128.0.0/9]"},
		"installed":      {known: "10.0.0.0/16", want: "[10.0.0.0/16]"},
		"has grown":      {known: "10.0.0.0/16", pods: "10.2.0.1", want: "[10.0.0.0/16 10.2.0.0/15]"},
	} {
		set := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Namespace: "cni"}}
		set.Spec.Template.Labels = settings{"k8s-app": "cilium" + c.label}
		kube := fake.NewClientset(set)
		if c.config != nil {
			kube = fake.NewClientset(set,
				&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "cni", Name: "cilium-config"}, Data: c.config})
		}
		pools, err := (&network{Clusters: &Clusters{kube: kube}}).ciliumPools(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		s := fabric.Settings{ServiceCIDR: netip.MustParsePrefix("10.96.0.0/12")}
		if c.known != "" {
			s.PodSubnets = []netip.Prefix{netip.MustParsePrefix(c.known)}
		}
		var pods []regularPod
		for text := range strings.FieldsSeq("10.0.1.7 " + c.pods) {
			pods = append(pods, regularPod{address: netip.MustParseAddr(text)})
		}
		nodes := []corev1.Node{{Status: corev1.NodeStatus{
			Addresses: []corev1.NodeAddress{{Type: "InternalIP", Address: c.node}}}}}
		client, _ := netip.ParseAddr(c.client)
		for range 2 { // the second run must change nothing
			detectRanges(&s, nodes, pods, narrow(pools, pods, takenRanges(s, c.values, nodes, addressBook{client: ""})))
			s.Complete()
			if got := fmt.Sprint(s.PodSubnets); got != c.want || s.Validate() != nil {
				t.Errorf("%s: got %s and the error %v, want %s", name, got, s.Validate(), c.want)
			}
		}
	}
}
