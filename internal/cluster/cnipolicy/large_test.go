package cnipolicy

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

// Each pod is compared with the policies of all namespaces, also in the webhook. So no namespace may make that slow.
// Each case takes milliseconds, and minutes with a quadratic search.
func TestLargePoliciesOfAnotherNamespace(t *testing.T) {
	addresses := netip.MustParsePrefix("10.77.0.0/16")
	var singles []block
	except := block{cidr: addresses}
	for a := addresses.Addr(); addresses.Contains(a); a = a.Next() {
		singles = append(singles, block{cidr: netip.PrefixFrom(a, 32)})
		except.except = append(except.except, netip.PrefixFrom(a, 32))
	}
	var ports []port
	for number := range int32(lastPort) {
		ports = append(ports, port{protocol: "TCP", first: number + 1, last: number + 1})
	}
	everyPod, everyAddress := []selector{nil}, []block{{cidr: anywhere}}
	times := func(n int, r rule) []rule { return slices.Repeat([]rule{r}, n) }
	for name, rules := range map[string][]rule{
		"blocks":     {{blocks: singles}},
		"exceptions": {{blocks: []block{except}}},
		"ports":      times(10, rule{pods: everyPod, blocks: everyAddress, ports: ports}),
		"rules": slices.Concat(times(200_000, rule{blocks: everyAddress, ports: ports[:1]}),
			times(200_000, rule{pods: everyPod, blocks: everyAddress})),
		"denials": slices.Concat(times(200_000, rule{deny: true, blocks: everyAddress}),
			times(200_000, rule{egress: true, pods: everyPod, blocks: everyAddress})),
	} {
		for i := range rules {
			rules[i].policy, rules[i].subject = Policy{networkPolicy, "other", "large"}, subjectOf(nil, "other")
		}
		own := rule{policy: Policy{networkPolicy, "shop", "db"}, subject: subjectOf(nil, "shop"), pods: everyPod,
			blocks: everyAddress}
		blamed := make(chan bool, 1)
		go func() {
			found := false
			for r := range (&peer{pod: pod, addresses: addresses}).mismatches(append(rules, own)) {
				found = found || r.policy == own.policy
			}
			blamed <- found
		}()
		select {
		case found := <-blamed:
			if found {
				t.Errorf("%s: got a mismatch for the policy of the pod's own namespace", name)
			}
		case <-time.After(15 * time.Second):
			t.Fatalf("%s: the comparison does not end", name)
		}
	}
}
