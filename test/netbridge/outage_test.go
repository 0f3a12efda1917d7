package netbridge

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
)

// outageEnv sets the duration of each Consul outage, such as 10m.
const outageEnv = "NETBRIDGE_OUTAGE"

// outage returns the duration from outageEnv, or short if it is not set.
func outage(t *testing.T, short time.Duration) time.Duration {
	t.Helper()
	long := os.Getenv(outageEnv)
	if long == "" {
		return short
	}
	d, err := time.ParseDuration(long)
	if err != nil {
		t.Fatalf("%s: %v", outageEnv, err)
	}
	return d
}

// TestOutages tests cases in which Consul runs, but the agents cannot use it.
func TestOutages(t *testing.T) {
	b := newACLTestbed(t)
	runSteps(t, b.testbed, b, []step[*aclTestbed]{
		{"packets dropped", unreachable},
		{"token deleted, then replaced", tokenDeleted},
		{"rights reduced", rightsReduced},
	})
}

// aclTestbed is a testbed whose agents share a Consul token.
type aclTestbed struct {
	*testbed
	tokenFile string
	token     *api.ACLToken
	policy    *api.ACLPolicy
}

const fabricKeys = "netbridge/v1/" + fabricName + "/"

// allRights returns the rules from deploy/consul, for agents on Nomad clients and Kubernetes nodes.
func allRights(t *testing.T) string {
	t.Helper()
	rules, err := os.ReadFile("../../deploy/consul/netbridge-agent.hcl")
	if err != nil {
		t.Fatal(err)
	}
	return strings.ReplaceAll(string(rules), "netbridge/v1/default/", fabricKeys) +
		fmt.Sprintf(`key_prefix %q { policy = "write" } key_prefix %q { policy = "write" }`, fabricKeys+"nodes/k8s/",
			fabricKeys+"seen/k8s/")
}

func newACLTestbed(t *testing.T) *aclTestbed {
	t.Helper()
	b := &aclTestbed{testbed: newTestbedIn(t, netlab.New(t, "underlay"), true),
		tokenFile: filepath.Join(t.TempDir(), "token")}
	policy, _, err := b.consul.Client.ACL().PolicyCreate(&api.ACLPolicy{Name: "netbridge", Rules: allRights(t)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	b.policy = policy
	b.newToken()
	b.populate(b.withToken)
	return b
}

func (b *aclTestbed) withToken(config map[string]any) {
	config["consul"].(map[string]any)["tokenFile"] = b.tokenFile
}

// newToken creates a token with the agents' policy, and writes it to their file.
func (b *aclTestbed) newToken() {
	b.t.Helper()
	var err error
	token := &api.ACLToken{Policies: []*api.ACLTokenPolicyLink{{ID: b.policy.ID}}}
	b.token, _, err = b.consul.Client.ACL().TokenCreate(token, nil)
	if err == nil {
		err = os.WriteFile(b.tokenFile, []byte(b.token.SecretID+"\n"), 0o600)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// allow replaces the rules of the agents' policy.
func (b *aclTestbed) allow(rules string) {
	b.t.Helper()
	changed := *b.policy
	changed.Rules = rules
	if _, _, err := b.consul.Client.ACL().PolicyUpdate(&changed, nil); err != nil {
		b.t.Fatal(err)
	}
}

// waitNewList writes to Consul until each agent's status is ok. The writes are necessary because a blocking query keeps
// the rights from its start.
func (b *aclTestbed) waitNewList(ok func(agent.Status) bool) {
	b.t.Helper()
	for _, h := range b.hosts {
		h.waitFor("new list", func(st agent.Status) bool {
			value := fmt.Appendf(nil, `{"stirred":%d}`, time.Now().UnixNano())
			if _, err := b.consul.Client.KV().Put(&api.KVPair{Key: fabricKeys + "nodes/.keep", Value: value}, nil); err != nil {
				b.t.Fatal(err)
			}
			return ok(st)
		})
	}
}

// kernel returns the configuration of the kernel for the agents' peers, by host. The words are sorted, so that results
// can be compared.
func (b *testbed) kernel() map[string]string {
	b.t.Helper()
	out := map[string]string{}
	for _, h := range b.hosts {
		var words []string
		for _, line := range []string{"ip route show proto 76", "bridge fdb show dev nb0", "ip neigh show dev nb0",
			"nft list set ip netbridge peers"} {
			words = append(words, strings.Fields(h.Run(line))...)
		}
		slices.Sort(words)
		out[h.Name] = strings.Join(words, " ")
	}
	return out
}

// checkOutage runs streams between the pods while begin makes Consul unavailable, reported waits until the agents'
// status shows it, and end makes Consul available again. No packet may be lost, the configuration of the kernel must
// stay, and new pods must work.
func (b *testbed) checkOutage(t *testing.T, pods []*pod, begin func(), reported func(agent.Status) bool, end func()) {
	t.Helper()
	before := b.kernel()
	var took time.Duration
	lost, wrongSource := b.countLoss(t, pods, func() {
		began := time.Now()
		begin()
		for _, h := range b.hosts {
			h.waitFor("report of the outage", reported)
		}
		t.Logf("all agents reported the outage after %s", time.Since(began).Round(time.Millisecond))
		pod := false
		for over := began.Add(outage(t, 15*time.Second)); time.Now().Before(over) || !pod; time.Sleep(2 * time.Second) {
			for _, h := range b.hosts {
				if st, err := h.status(); err != nil || !reported(st) || len(st.Peers) != 2 || len(st.Drift) != 0 ||
					st.Fenced != "" {
					t.Fatalf("%s during the outage: got status %+v, error %v", h.Name, st, err)
				}
			}
			for name, now := range b.kernel() {
				if now != before[name] {
					t.Fatalf("%s: configuration of the kernel during the outage: got\n%s\nwant\n%s", name, now, before[name])
				}
			}
			if !pod {
				b.newPod(t, pods)
				pod = true
			}
		}
		took = time.Since(began)
		end()
		for _, h := range b.hosts {
			h.waitSettled()
		}
	})
	t.Logf("the outage lasted %s", took.Round(time.Second))
	if lost != 0 || wrongSource != 0 {
		t.Errorf("%d packets lost, %d with a wrong source", lost, wrongSource)
	}
	for name, now := range b.kernel() {
		if now != before[name] {
			t.Errorf("%s: configuration of the kernel after the outage: got\n%s\nwant\n%s", name, now, before[name])
		}
	}
}

// newPod creates a pod on the first host, and connects from it to the other pods.
func (b *testbed) newPod(t *testing.T, pods []*pod) {
	t.Helper()
	p := pods[0].host.pod()
	for _, to := range pods[1:] {
		if seen, err := sourceSeen(p.NS, to.NS, to.ip, 10); err != nil || seen != p.ip {
			t.Errorf("new pod to %s: got source address %s, error %v, want %s", to.host.Name, seen, err, p.ip)
		}
	}
}

// Packets to and from Consul are dropped, so connections hang.
func unreachable(t *testing.T, b *aclTestbed, pods []*pod) {
	rules := []string{"OUTPUT -p tcp --dport 8500 -j DROP", "INPUT -p tcp --sport 8500 -j DROP"}
	each := func(verb string) {
		for _, h := range b.hosts {
			for _, r := range rules {
				h.Run("iptables " + verb + " " + r)
			}
		}
	}
	b.checkOutage(t, pods, func() { each("-A") }, func(st agent.Status) bool { return st.Consul != "" },
		func() { each("-D") })
}

// Without a valid token, an agent cannot use Consul. It reads a new token when it restarts, which loses no packet.
func tokenDeleted(t *testing.T, b *aclTestbed, pods []*pod) {
	b.checkOutage(t, pods, func() {
		if _, err := b.consul.Client.ACL().TokenDelete(b.token.AccessorID, nil); err != nil {
			t.Fatal(err)
		}
	}, func(st agent.Status) bool { return strings.Contains(st.Consul, "ACL not found") }, func() {
		b.newToken()
		for _, h := range b.hosts {
			h.kill()
			h.start()
		}
	})
}

// Consul omits from its responses what the token cannot read: the blocks, and all nodes except one.
func rightsReduced(t *testing.T, b *aclTestbed, pods []*pod) {
	cut := func(st agent.Status) bool {
		return st.Consul == "" && strings.Contains(st.Incomplete, "may not read all")
	}
	b.checkOutage(t, pods, func() {
		b.allow(fmt.Sprintf(`key %q { policy = "read" } key %q { policy = "read" } key %q { policy = "read" }`,
			fabricKeys+"config", fabricKeys+"nodes/.keep", fabricKeys+"nodes/nomad/nom1"))
		b.waitNewList(cut)
	}, cut, func() {
		b.allow(allRights(t))
		b.waitNewList(func(st agent.Status) bool { return st.Incomplete == "" })
	})
}
