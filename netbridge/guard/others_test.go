package guard

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

// connected fails the test unless the regular pod and the pod on Nomad reach each other.
func (r *router) connected(t *testing.T, when string) {
	t.Helper()
	if out, in := r.sources(t); out == "nobody" || in == "nobody" {
		var drift []string
		r.Must(func() (err error) { drift, err = r.guard.Drift(t.Context()); return err })
		t.Errorf("%s: the pods see %s and %s, with the drift %q and\n%s", when, out, in, drift, r.Run("iptables -S FORWARD"))
	}
}

// closed fails the test if the pod on Nomad reaches the regular pod.
func (r *router) closed(t *testing.T, when string) {
	t.Helper()
	if source(t, r.far, r.pod, "10.244.1.2:0", "10.77.1.2") != "nobody" {
		t.Errorf("%s: the denied path is open:\n%s", when, r.Run("iptables -S FORWARD"))
	}
}

// The table filter can be written with nft. iptables then refuses to list its chain INPUT.
func TestInputWrittenWithNFT(t *testing.T) {
	for name, goal := range map[string]Rules{"client": clientRules(), "node": rules()} {
		t.Run(name, func(t *testing.T) {
			r := lab(t)
			r.Run("nft add table ip filter ; add chain ip filter INPUT { type filter hook input priority 0 ; }")
			r.Run("nft add rule ip filter INPUT ct state established,related accept")
			if err := r.Do(func() error { _, err := r.guard.Ensure(t.Context(), goal, true); return err }); err != nil {
				t.Errorf("Ensure: %v", err)
			}
			if err := r.Do(func() error { _, err := Remove(t.Context()); return err }); err != nil {
				t.Errorf("Remove: %v", err)
			}
		})
	}
}

// Programs that are no CNI also add a jump to FORWARD, and remove it when they stop.
func TestAnotherProgramStops(t *testing.T) {
	for _, chain := range []string{"ts-forward", "f2b-sshd", "NETAVARK_FORWARD", "OLD_CILIUM_FORWARD"} {
		t.Run(chain, func(t *testing.T) {
			r := lab(t)
			r.load(t, "DROP", "-j DOCKER-USER")
			r.Run("iptables -N " + chain)
			r.Run("iptables -I FORWARD -j " + chain)
			r.ensure(t)
			r.connected(t, "with the jump")
			r.Run("iptables -D FORWARD -j " + chain)
			r.Run("iptables -X " + chain)
			r.ensure(t)
			r.connected(t, "without the jump")
		})
	}
}

// Calico accepts nothing in a FORWARD chain that it does not use. The user's own rule there covers only regular pods.
func TestCalicoOutsideTheChain(t *testing.T) {
	for name, calico := range map[string][]string{
		"nftables": {
			"nft add table ip calico ; add chain ip calico filter-FORWARD { type filter hook forward priority 0 ; }",
			"nft add rule ip calico filter-FORWARD accept",
		},
		"iptables-legacy": {
			"iptables-legacy -N cali-FORWARD", "iptables-legacy -A cali-FORWARD -j ACCEPT",
			"iptables-legacy -I FORWARD -j cali-FORWARD",
		},
	} {
		t.Run(name, func(t *testing.T) {
			netlab.RequireRoot(t, "iptables-legacy")
			r := lab(t)
			r.Run("ip link set cni0 down")
			r.Run("ip link set cni0 name cali0123 up")
			r.load(t, "DROP", "-i nb0 -m comment --comment netbridge -j ACCEPT",
				"-o nb0 -m comment --comment netbridge -j ACCEPT", "-s 10.244.0.0/16 -d 10.244.0.0/16 -j ACCEPT")
			for _, command := range calico {
				r.Run(command)
			}
			r.connected(t, "with the rules of f51d8890")
			r.ensure(t)
			r.connected(t, "after the upgrade")
		})
	}
}

// kube-router first inserts its jump to a chain that denies nothing. The rules of the pods follow with its first sync.
func TestJumpBeforeItsPolicies(t *testing.T) {
	t.Parallel() // it waits for packets that do not come
	r := lab(t)
	r.load(t, "DROP", "-j KUBE-ROUTER-FORWARD")
	r.Run("iptables -A KUBE-ROUTER-FORWARD -d 10.244.1.2 -j REJECT")
	r.ensure(t)
	r.closed(t, "with the policy")
	r.load(t, "DROP")
	r.ensure(t)
	r.closed(t, "after the reload")
	r.Run("iptables -I FORWARD -j KUBE-ROUTER-FORWARD")
	r.ensure(t)
	r.closed(t, "before the first sync")
}

// After a reload, kube-proxy and Docker insert their jumps at the same time as the agent.
func TestInsertBesideAnotherWriter(t *testing.T) {
	r, dir := lab(t), t.TempDir()
	r.load(t, "ACCEPT", "-j KUBE-ROUTER-FORWARD", "-j REJECT")
	r.Run("iptables -A KUBE-ROUTER-FORWARD -d 10.244.1.2 -j REJECT")
	program, err := exec.LookPath("iptables-nft")
	must(t, err)
	// The other writer acts once, just after the agent's listing.
	must(t, os.WriteFile(dir+"/iptables-nft", []byte(strings.NewReplacer("PROGRAM", program, "DIR", dir).Replace(`#!/bin/sh
		PROGRAM "$@" || exit
		case "$*" in *"-S FORWARD"*) ! mkdir DIR/done 2>/dev/null || PROGRAM -I FORWARD -j DOCKER-USER; esac
	`)), 0o755))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	r.ensure(t)
	r.closed(t, "after the insertion")
	if got, want := r.targets(), "DOCKER-USER KUBE-ROUTER-FORWARD ours ours REJECT"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
