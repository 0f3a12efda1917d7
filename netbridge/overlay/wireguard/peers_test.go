package wireguard

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay/overlaytest"
)

const port = 8473

func key(n byte) wgtypes.Key { return overlaytest.Key(n) }

// allMet returns the current state of the peers after a handshake with each of them.
func allMet(t *testing.T, peers ...overlay.Peer) map[wgtypes.Key]peer {
	t.Helper()
	have, _, err := desired(overlay.Goal{Peers: peers}, port)
	if err != nil {
		t.Fatal(err)
	}
	for k, p := range have {
		p.handshake = true
		have[k] = p
	}
	return have
}

func lines(set, remove []change) string {
	var s []string
	for _, c := range append(set, remove...) {
		s = append(s, c.text)
	}
	return strings.Join(s, "\n")
}

func TestPlanLeavesAloneWhatIsRight(t *testing.T) {
	a, b := overlaytest.Peer(1, "10.77.1.0/25"), overlaytest.Peer(2, "10.77.2.0/25", "10.77.3.0/25")
	have := allMet(t, a, b)
	w, names, _ := desired(overlay.Goal{Peers: []overlay.Peer{a, b}}, port)
	if set, remove := plan(w, have, names, true); len(set)+len(remove) > 0 {
		t.Error(lines(set, remove))
	}
	a.Endpoint = netip.MustParseAddr("192.0.2.77")
	b.CIDRs = append(b.CIDRs, netip.MustParsePrefix("10.77.9.0/25"))
	w, names, _ = desired(overlay.Goal{Peers: []overlay.Peer{a, b}}, port)
	set, remove := plan(w, have, names, true)
	if got := lines(set, remove); got != "set peer nomad/b: its endpoint is 192.0.2.1:8473, not 192.0.2.77:8473\n"+
		"set peer nomad/c: it lacks the ranges [10.77.9.0/25]" {
		t.Error(got)
	}
	// A change has only the fields that differ. If a range is set again, no peer has it for a moment.
	if c := set[0].cfg; c.AllowedIPs != nil || c.ReplaceAllowedIPs || c.PersistentKeepaliveInterval != nil {
		t.Errorf("%+v", c)
	}
	c := set[1].cfg
	if len(c.AllowedIPs) != 1 || c.AllowedIPs[0].String() != "10.77.9.0/25" || c.ReplaceAllowedIPs || c.Endpoint != nil {
		t.Errorf("%+v", c)
	}
}

func TestPlanTakesAwayOnlyWhenTold(t *testing.T) {
	a, b := overlaytest.Peer(1, "10.77.1.0/25"), overlaytest.Peer(2, "10.77.2.0/25", "10.77.3.0/25")
	have := allMet(t, a, b)
	b.CIDRs = b.CIDRs[:1]
	w, names, _ := desired(overlay.Goal{Peers: []overlay.Peer{b}}, port)
	if set, remove := plan(w, have, names, false); len(set)+len(remove) > 0 {
		t.Error(lines(set, remove))
	}
	set, remove := plan(w, have, names, true)
	if len(set) != 0 || len(remove) != 3 || !remove[0].cfg.Remove || remove[0].cfg.PublicKey != key(1) {
		t.Fatal(lines(set, remove))
	}
	if c := remove[1].cfg; c.PublicKey != discard || len(c.AllowedIPs) != 1 || !remove[2].cfg.Remove {
		t.Errorf("%+v", remove)
	}
}

// A peer has a keepalive until the first handshake. This is not reported as a difference.
func TestGreeting(t *testing.T) {
	a := overlaytest.Peer(1, "10.77.1.0/25")
	w, names, _ := desired(overlay.Goal{Peers: []overlay.Peer{a}}, port)
	set, _ := plan(w, nil, names, true)
	if len(set) != 1 || set[0].text != "set peer nomad/b: it is new" ||
		set[0].cfg.PersistentKeepaliveInterval != nil || set[0].cfg.UpdateOnly {
		t.Fatalf("%+v", set)
	}
	h := allMet(t, a)[key(1)]
	h.handshake = false
	set, _ = plan(w, map[wgtypes.Key]peer{key(1): h}, names, true)
	if len(set) != 1 || set[0].text != "" ||
		*set[0].cfg.PersistentKeepaliveInterval != firstKeepalive || !set[0].cfg.UpdateOnly {
		t.Fatalf("%+v", set)
	}
	h.keepalive = firstKeepalive
	if set, _ := plan(w, map[wgtypes.Key]peer{key(1): h}, names, true); len(set) > 0 {
		t.Errorf("%+v", set)
	}
	h.handshake = true
	set, _ = plan(w, map[wgtypes.Key]peer{key(1): h}, names, true)
	if len(set) != 1 || set[0].text != "" || *set[0].cfg.PersistentKeepaliveInterval != 0 || !set[0].cfg.UpdateOnly {
		t.Errorf("%+v", set)
	}
}

func TestABadKeyDoesNotHoldUpTheOthers(t *testing.T) {
	bad := overlaytest.Peer(3, "10.77.3.0/25")
	bad.Key = "x"
	peers, _, err := desired(overlay.Goal{Peers: []overlay.Peer{bad, overlaytest.Peer(1, "10.77.1.0/25")}}, port)
	if err == nil || !strings.Contains(err.Error(), "nomad/d") || len(peers) != 1 {
		t.Error(peers, err)
	}
}

func TestTheKeyIsMadeOnce(t *testing.T) {
	file := filepath.Join(t.TempDir(), "wireguard.key")
	var keys sync.Map
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			k, err := LoadKey(file)
			if err != nil {
				t.Error(err)
			}
			keys.Store(k, true)
		})
	}
	all.Wait()
	n := 0
	keys.Range(func(k, _ any) bool { n++; return k != wgtypes.Key{} })
	if n != 1 {
		t.Errorf("%d keys", n)
	}
	if st, err := os.Stat(file); err != nil || st.Mode() != 0o600 {
		t.Error(st, err)
	}
	if left, _ := filepath.Glob(filepath.Join(filepath.Dir(file), ".key-*")); len(left) > 0 {
		t.Error(left)
	}
	const secret = "half a key"
	if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := LoadKey(file)
	if err == nil || !strings.Contains(err.Error(), "remove it") || strings.Contains(err.Error(), secret) {
		t.Error(err)
	}
}
