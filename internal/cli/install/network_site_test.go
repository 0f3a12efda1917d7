package install

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

func TestRangesWithTheSite(t *testing.T) {
	const warning = "[podSubnets: 192.168.0.0/16 contains 192.168.1.5 (Consul)."
	home := addressBook{netip.MustParseAddr("192.168.1.5"): "Consul"}
	ranges := []netip.Prefix{netip.MustParsePrefix("192.168.0.0/16")}
	for name, c := range map[string]struct {
		settings   fabric.Settings
		node, want string
	}{
		"Calico":         {fabric.Settings{PodSubnets: ranges}, "10.0.0.1", warning},
		"EKS":            {fabric.Settings{PodSubnets: ranges}, "192.168.7.1", "[] <nil>"},
		"EKS behind NAT": {fabric.Settings{PodSubnets: ranges, Relay: fabric.Relay{ID: "k8s/1"}}, "192.168.7.1", warning},
		"flannel":        {fabric.Settings{ClusterCIDRs: ranges}, "10.0.0.1", "of machine 192.168.1.5"},
	} {
		nodes := []corev1.Node{{Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Address: c.node}}}}}
		if got := fmt.Sprint(home.check(c.settings, nodes)); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
