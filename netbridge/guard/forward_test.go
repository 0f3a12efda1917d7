package guard

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

// load replaces the filter table of iptables.
func (r *router) load(t *testing.T, policy string, rules ...string) {
	text := "*filter\n:FORWARD " + policy + " [0:0]\n"
	for _, chain := range []string{
		"KUBE-ROUTER-FORWARD", "cali-FORWARD", "OTHER-CNI", "DOCKER-USER", "ufw-after-logging-forward", "ufw-reject-forward",
	} {
		text += ":" + chain + " - [0:0]\n"
	}
	for _, rule := range rules {
		text += "-A FORWARD " + rule + "\n"
	}
	file := t.TempDir() + "/rules"
	must(t, os.WriteFile(file, []byte(text+"COMMIT\n"), 0o600))
	r.Run("iptables-restore " + file)
}

// targets lists the targets in FORWARD, with "ours" for our rules.
func (r *router) targets() string {
	var targets []string
	for _, rule := range parseChain(nil, forward, strings.Split(r.Run("iptables -S FORWARD"), "\n")).rules {
		if rule.ours {
			rule.target = "ours"
		}
		targets = append(targets, rule.target)
	}
	return strings.Join(targets, " ")
}

func TestPlaceInForward(t *testing.T) {
	const released = "-i nb0 -m comment --comment netbridge -j ACCEPT"
	const current = "-i nb0 ! -o cali+ -m comment --comment netbridge -j ACCEPT"
	for name, c := range map[string]struct {
		policy string
		rules  []string
		want   string
	}{
		"a jump": {"DROP", []string{`-m comment --comment "a -j DROP" -j KUBE-ROUTER-FORWARD`}, "KUBE-ROUTER-FORWARD ours ours"},
		"a jump after a drop": {"DROP", []string{"-m conntrack --ctstate INVALID -j DROP", "-g OTHER-CNI"},
			"DROP OTHER-CNI ours ours"},
		"a policy without a chain": {"ACCEPT", []string{"-j OTHER-CNI", "-o cni0 -j DROP"}, "OTHER-CNI DROP ours ours"},
		"a final reject": {"ACCEPT", []string{"-j OTHER-CNI", "-m comment --comment rest -j REJECT", "-j cali-FORWARD"},
			"OTHER-CNI ours ours REJECT cali-FORWARD"},
		"ufw": {"DROP", []string{"-j OTHER-CNI", "-j ufw-after-logging-forward", "-j ufw-reject-forward"},
			"OTHER-CNI ours ours ufw-after-logging-forward ufw-reject-forward"},
		"a jump after ufw": {"DROP", []string{"-j ufw-after-logging-forward", "-j OTHER-CNI"},
			"ufw-after-logging-forward OTHER-CNI ours ours"},
		"the rule of a release":    {"DROP", []string{released, "-j cali-FORWARD"}, "cali-FORWARD ours ours"},
		"the same, and not needed": {"ACCEPT", []string{released, "-j cali-FORWARD"}, "cali-FORWARD"},
		"a jump appended later":    {"DROP", []string{current, "-j OTHER-CNI"}, "OTHER-CNI ours ours"},
		"an accept appended later": {"DROP", []string{current, "-s 10.244.0.0/16 -j ACCEPT"}, "ours ACCEPT ours"},
	} {
		t.Run(name, func(t *testing.T) {
			r := lab(t)
			r.load(t, c.policy, c.rules...)
			r.ensure(t)
			var drift []string
			r.Must(func() (err error) { drift, err = r.guard.Drift(t.Context()); return err })
			if got := r.targets(); got != c.want || len(drift) > 0 {
				t.Errorf("got %q and the drift %q, want %q", got, drift, c.want)
			}
			if strings.Contains(c.want, "ours ours ") { // these rules use the gate
				r.connected(t, "through the gate")
				r.Must(func() error { _, err := Remove(t.Context()); return err })
				if left := r.Run("iptables-save"); strings.Contains(left, Table) {
					t.Errorf("left:\n%s", left)
				}
			}
		})
	}
}

func TestRulesWaitForTheCNI(t *testing.T) {
	r, relay := lab(t), rules()
	relay.Relay = true
	expect := func(when, want string) {
		t.Helper()
		if got := r.targets(); got != want {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}
	const policy = "iptables -A KUBE-ROUTER-FORWARD -d 10.244.1.9 -j REJECT"
	r.load(t, "DROP", "-j DOCKER-USER", "-j KUBE-ROUTER-FORWARD")
	r.Run(policy)
	r.ensure(t)
	r.Run("iptables -D FORWARD -j KUBE-ROUTER-FORWARD")
	r.ensure(t)
	expect("without the jump", "DOCKER-USER")
	r.load(t, "DROP")
	r.restart(t, rules())
	expect("after a reboot", "")
	if r.restart(t, relay); !strings.Contains(r.Run("iptables -S FORWARD"), "-i nb0 -o nb0") {
		t.Error("the relay does not forward meanwhile")
	}
	r.Run("iptables -I FORWARD -j KUBE-ROUTER-FORWARD")
	r.Run(policy)
	r.ensure(t)
	expect("with the jump", "KUBE-ROUTER-FORWARD ours ours")

	r.load(t, "DROP")
	r.guard.jumps.seen["KUBE-ROUTER-FORWARD"] = time.Now().Add(-jumpPatience)
	r.ensure(t)
	r.restart(t, rules())
	expect("after the CNI is gone for good", "ours ours")
}

// On a new node, the agent cannot know that Calico's jump is still to come.
func TestCalicoDecidesAboutItsPods(t *testing.T) {
	t.Parallel() // it waits for packets that do not come
	r := lab(t)
	r.Run("ip link set cni0 down")
	r.Run("ip link set cni0 name cali0123 up")
	r.load(t, "DROP")
	r.ensure(t)
	if got := fmt.Sprint(r.sources(t)); got != "nobodynobody" {
		t.Errorf("the pods see %s", got)
	}
}
