package netbridge

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// ufwSetUp puts Debian's ufw into a directory, with the files that its package creates. It calls the
// machine's iptables.
const ufwSetUp = `cd "$1"; mkdir etc lib; cp -r "$0"/etc/ufw "$0"/etc/default etc; cp -r "$0"/lib/ufw lib
	cp "$0"/usr/share/ufw/iptables/*.rules "$0"/usr/share/ufw/ufw.conf etc/ufw
	{ echo 'import os; del os.environ["XTABLES_LIBDIR"]'; sed /__future__/d "$0"/usr/sbin/ufw; } >ufw`

// firewalls runs the real ufw with its defaults, and then a firewall to which the agent cannot add its rule.
func (b *dnsBed) firewalls(t *testing.T) {
	before := tempFile(t, b.client.Run("iptables-save"))
	defer func() { b.client.Run("iptables-restore " + before); b.restart() }()
	b.client.Run("iptables-restore " + tempFile(t, "*filter\nCOMMIT"))
	debian, root := debianPrograms(t, "ufw", "?exact-name(ufw)"), t.TempDir()
	if out, err := b.client.Try("sh", "-ec", ufwSetUp, debian, root); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, command := range []string{"allow 8473/udp", "--force enable", "reload"} {
		b.client.Run("env PYTHONHOME=" + debian + "/usr " + debian + "/run usr/bin/python3.11 " + root +
			"/ufw --rootdir=" + root + " --datadir=" + root + " " + command)
		b.client.waitSettled()
		b.expect(t, map[string]string{serviceName: serviceIP})
	}
	if rules := b.client.Run("iptables -S INPUT"); !strings.Contains(rules, "-P INPUT DROP") {
		t.Errorf("ufw is not active:\n%s", rules)
	}

	await := func(want string) {
		t.Helper()
		b.client.kill()
		b.client.start()
		b.client.waitFor("problem dns with "+want, func(st agent.Status) bool {
			return st.Incomplete == "" && strings.Contains(st.Problems["dns"], want) && (want != "" || len(st.Problems) == 0)
		})
	}
	b.client.Run("nft -f " + tempFile(t, `table inet site { chain in { type filter hook input priority 10; policy drop
		iifname lo accept; ct state established accept; udp dport 8473 accept; }; }`))
	defer b.client.Run("nft delete table inet site")
	await("site in")
	b.client.Run("nft add rule inet site in ip saddr 10.77.0.0/16 accept")
	await("")
	b.expect(t, map[string]string{serviceName: serviceIP})
	log, err := os.ReadFile(b.client.log.Name())
	if harness.Must(t, err); strings.Contains(string(log), "cannot check whether the firewall") {
		t.Error("the agent has no probe")
	}
}

// addFirewall gives the machine an input chain that lets all packets pass. The agent then checks its name server with
// a probe, which must pass the rules of the NetworkPolicies.
func addFirewall(here *netlab.NS) {
	here.Run("nft add table inet site ; add chain inet site in { type filter hook input priority 10 ; }")
}

// TestFirewallHoldsPodsBack has a firewall that drops only the queries of pods.
func TestFirewallHoldsPodsBack(t *testing.T) {
	requireTools(t)
	if os.Getenv(machineEnv) == "" {
		runInNamespace(t)
		return
	}
	here := netlab.Current(t, "machine")
	here.Run("ip link set lo up")
	c, _ := startCluster(t, harness.Reserve(t), devcluster.Options{PodNetwork: true})
	addFirewall(here)
	here.Run("nft add rule inet site in iifname nbr0 udp dport 53 drop")
	await := func(want string, args ...string) {
		t.Helper()
		eventually(t, want, time.Minute, func() bool { return strings.Contains(tryKubectl(c, args...), want) })
	}
	await("accept UDP and TCP from nbr0 to that address and port in the chain site in",
		"get", "node", devcluster.VirtualNode, `-o=jsonpath={.status.conditions[?(@.reason=="ClientNotReady")].message}`)
	kubectl(t, c, "run", "held", "--image=busybox:1.36", "--restart=Never",
		`--overrides={"spec": {"nodeName": "`+devcluster.VirtualNode+`"}}`, "--",
		"nslookup", "kubernetes.default.svc.cluster.local", dnsAddress)
	await("not ready for new pods", "get", "pod", "held", "-o=jsonpath={..message}")
	here.Run("nft insert rule inet site in iifname nbr0 ip daddr " + dnsAddress + " th dport 53 accept")
	await("Succeeded", "get", "pod", "held", "-o=jsonpath={.status.phase}")
}
