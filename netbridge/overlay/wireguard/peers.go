package wireguard

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
)

// firstKeepalive is the keepalive interval for a peer until its first handshake. Setting a keepalive makes WireGuard
// start the handshake immediately. This shortens the outage after the device was recreated.
const firstKeepalive = 25 * time.Second

// natKeepalive is the keepalive interval of a machine behind NAT. It keeps the NAT's entry alive. If the NAT changes
// the port, the next keepalive tells the peer the new one.
const natKeepalive = 10 * time.Second

// discard is the key of a peer that exists only for a moment; see [discardRanges]. Nobody has its private key.
var discard = wgtypes.Key(sha256.Sum256([]byte("netbridge")))

// peer is the current or the desired state of a peer.
type peer struct {
	// endpoint is not set in the desired state if WireGuard must learn it from the peer's packets.
	endpoint  netip.AddrPort
	allowed   map[netip.Prefix]bool
	keepalive time.Duration
	// handshake reports whether the device has completed a handshake with the peer.
	handshake bool
}

// desired returns the WireGuard peers that g requires, and their names for messages. All peers use the given port.
func desired(g overlay.Goal, port int) (peers map[wgtypes.Key]peer, names map[wgtypes.Key]string, err error) {
	peers, names = map[wgtypes.Key]peer{}, map[wgtypes.Key]string{}
	for _, p := range g.Peers {
		key, parseErr := wgtypes.ParseKey(cmp.Or(p.Path.Via, p.Key))
		if parseErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: parse its public key: %w", p.Name, parseErr))
			continue
		}
		want, ok := peers[key]
		if !ok {
			want.allowed = map[netip.Prefix]bool{}
		}
		want.allowed[netip.PrefixFrom(p.Host, p.Host.BitLen())] = true
		for _, c := range slices.Concat(p.CIDRs, p.Pods) {
			want.allowed[c] = true
		}
		if p.Path.Via == "" {
			names[key] = p.Name
		}
		if p.Path.Outward.IsValid() {
			want.endpoint, want.keepalive = p.Path.Outward, natKeepalive
		} else if p.Path == (overlay.Path{}) {
			want.endpoint = netip.AddrPortFrom(p.Endpoint, uint16(port))
		}
		peers[key] = want
	}
	return peers, names, err
}

// current returns the peers of the device.
func current(d *wgtypes.Device) map[wgtypes.Key]peer {
	out := map[wgtypes.Key]peer{}
	for _, p := range d.Peers {
		h := peer{
			allowed: map[netip.Prefix]bool{}, keepalive: p.PersistentKeepaliveInterval,
			handshake: !p.LastHandshakeTime.IsZero(),
		}
		if p.Endpoint != nil {
			ap := p.Endpoint.AddrPort()
			h.endpoint = netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
		}
		for _, a := range p.AllowedIPs {
			if addr, ok := netip.AddrFromSlice(a.IP); ok {
				ones, _ := a.Mask.Size()
				h.allowed[netip.PrefixFrom(addr.Unmap(), ones)] = true
			}
		}
		out[p.PublicKey] = h
	}
	return out
}

// change adds, updates or removes one peer.
type change struct {
	cfg wgtypes.PeerConfig
	// text is the description for humans. It is empty for a change that Ensure and Drift do not report, such as a
	// new keepalive.
	text string
}

// plan returns the peers to set and, if prune is true, the peers to remove.
func plan(want, have map[wgtypes.Key]peer, names map[wgtypes.Key]string, prune bool) (set, remove []change) {
	for _, k := range slices.SortedFunc(maps.Keys(want), byKey) {
		h, exists := have[k]
		if c, differs := diff(k, want[k], h, exists); differs {
			if c.text != "" {
				c.text = fmt.Sprintf("set peer %s: %s", cmp.Or(names[k], k.String()), c.text)
			}
			set = append(set, c)
		}
	}
	if !prune {
		return set, nil
	}
	for _, k := range slices.SortedFunc(maps.Keys(have), byKey) {
		if _, ok := want[k]; !ok {
			cfg := wgtypes.PeerConfig{PublicKey: k, Remove: true}
			remove = append(remove, change{cfg, "remove peer with key " + k.String()})
		}
	}
	return set, append(remove, discardRanges(want, have)...)
}

// discardRanges removes the ranges that no peer should have from the peers that remain. WireGuard cannot remove a
// single range, and drops a peer's packets while it replaces all of them. So the ranges move to another peer, which is
// then removed.
func discardRanges(want, have map[wgtypes.Key]peer) []change {
	stale := map[netip.Prefix]bool{}
	for k, w := range want {
		for _, p := range difference(have[k].allowed, w.allowed) {
			stale[p] = true
		}
	}
	for _, w := range want {
		maps.DeleteFunc(stale, func(p netip.Prefix, _ bool) bool { return w.allowed[p] })
	}
	if len(stale) == 0 {
		return nil
	}
	ranges := difference(stale, nil)
	return []change{
		{wgtypes.PeerConfig{PublicKey: discard, AllowedIPs: ipNets(ranges)}, fmt.Sprintf("remove ranges %v", ranges)},
		{cfg: wgtypes.PeerConfig{PublicKey: discard, Remove: true}},
	}
}

func ipNets(ranges []netip.Prefix) (out []net.IPNet) {
	for _, p := range ranges {
		out = append(out, net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())})
	}
	return out
}

func byKey(a, b wgtypes.Key) int { return bytes.Compare(a[:], b[:]) }

// diff compares the desired state of a peer with its current state. It returns the necessary change, and reports
// whether there is one. The change sets only the fields that differ, so that the peer keeps its session.
func diff(k wgtypes.Key, want, have peer, exists bool) (change, bool) {
	c := change{cfg: wgtypes.PeerConfig{PublicKey: k}}
	if !exists {
		c.text = "it is new"
	}
	if want.endpoint.IsValid() && have.endpoint != want.endpoint {
		c.cfg.Endpoint = net.UDPAddrFromAddrPort(want.endpoint)
		if exists {
			c.text = fmt.Sprintf("its endpoint is %s, not %s", have.endpoint, want.endpoint)
		}
	}
	if add := difference(want.allowed, have.allowed); len(add) > 0 {
		c.cfg.AllowedIPs = ipNets(add)
		if exists {
			c.text = fmt.Sprintf("it lacks the ranges %v", add)
		}
	}
	// A new peer gets its keepalive in the next call of Ensure, after our firewall allows the peer. A keepalive now
	// would start a handshake that the firewall blocks. That would delay the connection by five seconds, WireGuard's
	// retry interval.
	keepalive := want.keepalive
	switch {
	case !exists:
		keepalive = 0
	case !have.handshake && want.endpoint.IsValid():
		keepalive = cmp.Or(keepalive, firstKeepalive)
	}
	keepaliveDiffers := have.keepalive != keepalive
	if keepaliveDiffers {
		c.cfg.PersistentKeepaliveInterval = &keepalive
	}
	// If only the keepalive changes, set UpdateOnly. Somebody may have deleted the peer in the meantime, and WireGuard
	// would otherwise recreate it without any addresses.
	c.cfg.UpdateOnly = c.text == ""
	return c, keepaliveDiffers || c.text != ""
}

// difference returns the sorted elements of a that are not in b.
func difference(a, b map[netip.Prefix]bool) []netip.Prefix {
	var out []netip.Prefix
	for p := range a {
		if !b[p] {
			out = append(out, p)
		}
	}
	slices.SortFunc(out, func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})
	return out
}
