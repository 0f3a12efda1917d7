package nodedevice

import (
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestCheck(t *testing.T) {
	for _, c := range []struct{ calico, kubelet, want string }{
		{"", "172.31.1.21", "ok none is in 10.78.0.0/20"},
		{"172.31.1.21/24", "worker", "ok none is in 10.78.0.0/20"},
		{"10.78.1.129/32", "172.31.1.21", "fail Calico uses the overlay address of worker (10.78.1.129)"},
		{"10.78.1.129", "10.78.1.129", "fail Calico uses the overlay address of worker (10.78.1.129); " +
			"fail the kubelet uses the overlay address of worker (10.78.1.129)"},
	} {
		node := corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "worker", Annotations: map[string]string{calicoAddress: c.calico}},
			Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Address: "fd00::1"}, {Address: c.kubelet}}},
		}
		var got []string
		for _, check := range Check("", []corev1.Node{node}, netip.MustParsePrefix("10.78.0.0/20")) {
			got = append(got, string(check.Result)+" "+check.Found)
		}
		if got := strings.Join(got, "; "); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
