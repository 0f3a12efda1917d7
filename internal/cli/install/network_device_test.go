package install

import (
	"fmt"
	"net/netip"
	"regexp"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestNodeAddressesInThePlan(t *testing.T) {
	for name, c := range map[string]struct {
		image, label, address string
		installed             bool
		// want has the error, and then the warnings.
		want string
	}{
		"Debian":          {"Debian GNU/Linux 13", "", "192.168.1.2", false, `^<nil> \[\]$`},
		"Talos":           {"Talos (v1.11.2)", "", "192.168.1.2", false, `(?s)^nothing was changed.*"!10.78.0.0/20".* \[\]$`},
		"after the patch": {"Talos (v1.11.2)", "true", "192.168.1.2", false, `^<nil> \[\]$`},
		"an upgrade":      {"Talos (v1.11.2)", "", "192.168.1.2", true, `^<nil> \[Talos can give`},
		"too late":        {"Talos (v1.11.2)", "", "10.78.0.3", true, `^the kubelet uses an address of hostCIDR on worker`},
	} {
		n := &network{Clusters: &Clusters{}, installed: c.installed}
		err := n.checkNodeAddresses([]corev1.Node{{
			ObjectMeta: metav1.ObjectMeta{Name: "worker", Labels: map[string]string{pinnedLabel: c.label}},
			Status: corev1.NodeStatus{
				NodeInfo: corev1.NodeSystemInfo{OSImage: c.image}, Addresses: []corev1.NodeAddress{{Address: c.address}},
			},
		}}, netip.MustParsePrefix("10.78.0.0/20"))
		if got := fmt.Sprintln(err, n.Warnings); !regexp.MustCompile(c.want).MatchString(got[:len(got)-1]) {
			t.Errorf("%s: got %s", name, got)
		}
	}
}
