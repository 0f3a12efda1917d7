package netbridge

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/policylab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

// TestUpgradeOfPolicies runs the agent and the CNI plugin of the last release in each combination with today's.
//
//test:lane e2e-upgrade
func TestUpgradeOfPolicies(t *testing.T) {
	old, current := os.Getenv("OLD_NETBRIDGE"), program
	need.That(t, old != "", "OLD_NETBRIDGE, as in make e2e-upgrade")
	if os.Getenv(machineEnv) == "" {
		runInNamespace(t)
		return
	}
	here := netlab.Current(t, "machine")
	here.Run("ip link set lo up")
	b := newTestbedIn(t, here, false)
	l := policylab.New(t, kubetest.Start(t, here, "127.0.0.1"))
	h := b.machine(here, "nomad/client", netip.MustParseAddr("192.168.101.1"), func(c map[string]any) {
		c["node"] = map[string]any{"kind": "nomad", "endpoint": "192.168.101.1"}
		c["networkPolicies"], c["nomad"] = true, map[string]any{"address": l.Nomad.Address}
		c["kubernetes"] = map[string]any{"kubeconfig": l.Kubeconfig(kubetest.Admin)}
	})
	startAgent := func(release string) {
		h.kill()
		program = release
		h.start()
		h.waitSettled()
	}
	addPod := func(release, app string) *pod {
		object := l.Pod("shop", app)
		program = release
		p, err := h.attach(l.Run(policylab.JobID(object)))
		l.Must(nil, err)
		l.Publish(object, corev1.PodRunning, p.ip)
		return p
	}
	l.Namespace("shop")
	l.Policy("shop", "db", `{podSelector: {matchLabels: {app: db}}, ingress: [{from: [{podSelector: {matchLabels: {app: friend}}}]}]}`)
	startAgent(old)
	l.Await("the CNI configuration", func() bool { _, err := h.network(); return err == nil })
	db, friend, stranger := addPod(old, "db"), addPod(old, "friend"), addPod(old, "stranger")

	var server net.Listener
	db.Must(func() (err error) { server, err = net.Listen("tcp4", ":80"); return err })
	defer server.Close()
	go func() {
		for c, err := server.Accept(); err == nil; c, err = server.Accept() {
			go func() { _, _ = io.Copy(c, c); c.Close() }()
		}
	}()
	connects := func(from *pod) bool {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		c, err := from.Dial(ctx, "tcp4", db.ip+":80")
		return err == nil && c.Close() == nil
	}
	lasting, err := friend.Dial(t.Context(), "tcp4", db.ip+":80")
	l.Must(nil, err)
	defer lasting.Close()
	works := func(when string, from *pod) {
		t.Helper()
		l.Await("a new connection "+when, func() bool { return connects(from) })
		l.Must(nil, lasting.SetDeadline(time.Now().Add(time.Minute)))
		l.Must(lasting.Write([]byte{1}))
		l.Must(lasting.Read([]byte{0}))
	}
	ctx, cancel := context.WithCancel(t.Context())
	var trying sync.WaitGroup
	defer func() { cancel(); trying.Wait() }()
	trying.Go(func() {
		for ctx.Err() == nil && !t.Failed() {
			if connects(stranger) {
				t.Error("a stranger has connected")
			}
		}
	})

	works("with the old agent and the new plugin", addPod(current, "friend"))
	startAgent(current)
	last := addPod(old, "friend")
	works("with the new agent and the old plugin", last)
	if tables := here.Run("nft list tables"); strings.Contains(tables, policyrules.EngineTable) {
		t.Errorf("the engine's table is left:\n%s", tables)
	}
	h.kill()
	if connects(addPod(old, "friend")) {
		t.Error("a new pod connects without the agent")
	}
	works("with the old plugin and no agent", friend)

	// For an address that still has rights, the old plugin writes its own rules.
	store := filepath.Join(h.dir, "state", "ipam")
	last.Run("ip link delete eth0")
	l.Must(nil, os.Remove(filepath.Join(store, "used", last.ip)))
	l.Must(nil, os.Remove(filepath.Join(store, "next")))
	heir := addPod(old, "stranger")
	if heir.ip != last.ip || connects(heir) {
		t.Errorf("the pod at %s connects, or has not got the address %s", heir.ip, last.ip)
	}
	startAgent(current)
	if works("after the rules of the old plugin", friend); connects(heir) {
		t.Error("a reused address has kept its rights")
	}

	guest := addPod(current, "guest")
	l.Await("the guest's admission", func() bool { return policyrules.Read()[netip.MustParseAddr(guest.ip)] == policyrules.Open })
	startAgent(old)
	l.Policy("shop", "guest", `{podSelector: {matchLabels: {app: db}}, ingress: [{from: [{podSelector: {matchLabels: {app: guest}}}]}]}`)
	works("by a new policy after a downgrade", guest)
}
