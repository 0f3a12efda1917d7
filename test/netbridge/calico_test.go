package netbridge

import (
	"os"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nodedevice"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

//test:lane test-netbridge-short
func TestBesideCalico(t *testing.T) {
	b := newCalicoBed(t)
	var onNomad *pod
	b.leftAlone(t, b.testbed, func() *pod { onNomad = b.install(); return onNomad })

	// After a reload of the firewall and after a reboot, our agent is faster than Calico.
	path, node := watchPath(t, b.denied), b.nodes[1]
	path.probeFrom(onNomad)
	path.probeFrom(b.from)
	b.nodes[0].start()
	node.start()
	for _, reboot := range []bool{false, true} {
		awaitCall(t, onNomad, b.to)
		node.Run("iptables-restore " + tempFile(t, "*filter\n:FORWARD DROP [0:0]\nCOMMIT"))
		if reboot {
			node.kill()
			node.Run(program + " remove --config " + node.config)
			node.start()
		}
		node.waitFor("wait for Calico", func(st agent.Status) bool {
			return len(st.Peers) == 2 && len(st.Drift) == 1 && strings.Contains(st.Drift[0], "cali-FORWARD")
		})
		path.awaitProbes()
		b.writeRules(node)
		node.waitSettled()
	}
	awaitCall(t, onNomad, b.to)
	path.end()
	for _, n := range b.nodes {
		if address, changes := n.chosen(); changes > 0 {
			t.Errorf("Calico on %s has changed its address %d times, and has %s", n.Name, changes, address)
		}
	}
}

// install starts all agents, and returns a pod on Nomad.
func (b *calicoBed) install() *pod {
	for _, h := range b.hosts {
		h.start()
	}
	for _, h := range b.hosts {
		h.waitFor("all peers", func(st agent.Status) bool { return len(st.Peers) == 2 })
		h.waitSettled()
	}
	return b.client.pod()
}

// TestUpgradeBesideCalico starts with the last release, whose device Calico takes, and whose rules open its policies.
//
//test:lane e2e-upgrade
func TestUpgradeBesideCalico(t *testing.T) {
	old, current := os.Getenv("OLD_NETBRIDGE"), program
	need.That(t, old != "", "OLD_NETBRIDGE, as in make e2e-upgrade")
	program = old
	defer func() { program = current }()
	b := newCalicoBed(t)
	onNomad := b.install()
	b.awaitChoice(true)
	awaitCall(t, onNomad, b.denied)

	restart := func(h *host) { h.kill(); h.start(); h.waitSettled() }
	program = current
	if lost, _ := b.countLoss(t, []*pod{b.from, b.to, onNomad}, func() {
		b.set() // with the operator's file from before
		for _, h := range b.hosts {
			restart(h)
		}
	}); lost > 0 {
		t.Errorf("the upgrade has lost %d packets", lost)
	}
	path := watchPath(t, b.denied)
	path.probeFrom(onNomad)
	b.awaitChoice(true)

	// The way out. One node is off meanwhile, so its peers file has the old name.
	b.nodes[1].kill()
	b.nodes[1].Run(program + " remove --config " + b.nodes[1].config)
	b.settings.NodeDevice = nodedevice.Skipped
	b.set()
	for _, n := range b.nodes {
		restart(n.host)
	}
	b.awaitChoice(false)
	awaitCall(t, onNomad, b.from)
	awaitCall(t, onNomad, b.to)
	path.end()
	for i, n := range b.nodes {
		log, err := os.ReadFile(n.log.Name())
		harness.Must(t, err)
		if renamed := strings.Contains(string(log), "renaming the overlay device"); renamed != (i == 0) {
			t.Errorf("%s: renamed is %t", n.Name, renamed)
		}
		if rules := n.Run("iptables -S FORWARD"); strings.Contains(rules, " nb0 ") {
			t.Errorf("%s has rules for the former device:\n%s", n.Name, rules)
		}
	}
}
