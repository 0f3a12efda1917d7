package overlay

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// The kernel's rule for the local table has the priority 100 with Cilium, and 32765 on some machines with VRFs.
func TestRulesWithLateLocalTable(t *testing.T) {
	netlab.RequireRoot(t, "ip")
	const released = "ip rule add priority 76 to 10.78.0.0/16 lookup main protocol 76"
	for name, test := range map[string]struct {
		before  []string
		changes int
	}{
		"Cilium":  {[]string{"ip rule add priority 100 lookup local"}, 2},
		"VRF":     {[]string{"ip rule add priority 32765 lookup local"}, 2},
		"upgrade": {[]string{"ip rule add priority 100 lookup local", released}, 1}, // the old rule stays
		"another priority": {
			[]string{"ip rule add priority 100 lookup local", strings.Replace(released, "priority 76", "priority 50", 1)}, 3,
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := netlab.New(t, "node")
			for _, line := range append(test.before, "ip rule delete priority 0",
				"ip link add overlay up type bridge", "ip address add 10.78.0.1/32 dev overlay",
				"ip route add 10.78.0.2 dev overlay", "ip route add unreachable 10.78.0.0/16",
				// As the CNI of a cloud.
				"ip rule add priority 32765 lookup 2", "ip route add blackhole default table 2",
			) {
				n.Run(line)
			}
			ensure := func(want ...Rule) (changes int) {
				n.Must(func() (err error) { changes, err = EnsureRules(want); return err })
				return changes
			}
			rule := Rule{To: netip.MustParsePrefix("10.78.0.0/16")}
			if first, second := ensure(rule), ensure(rule); first != test.changes || second != 0 {
				t.Errorf("got %d and %d changes, want %d and 0", first, second, test.changes)
			}
			for address, want := range map[string]string{"10.78.0.1": "local 10.78.0.1", "10.78.0.2": "10.78.0.2 dev overlay"} {
				if got, _ := n.Try("ip", "route", "get", address); !strings.HasPrefix(got, want) {
					t.Errorf("got the route %q, want %q", got, want)
				}
			}
			ensure()
			if rules := n.Run("ip rule"); strings.Contains(rules, "10.78.") {
				t.Errorf("rules remain:\n%s", rules)
			}
		})
	}
}
