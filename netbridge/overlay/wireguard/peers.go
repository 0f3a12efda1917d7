package wireguard

import (
	"bytes"
	"cmp"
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

// peer is the current or the desired state of a peer.
type peer struct {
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
		key, parseErr := wgtypes.ParseKey(p.Key)
		if parseErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: parse its public key: %w", p.Name, parseErr))
			continue
		}
		allowed := map[netip.Prefix]bool{netip.PrefixFrom(p.Host, p.Host.BitLen()): true}
		for _, c := range p.CIDRs {
			allowed[c] = true
		}
		peers[key], names[key] = peer{endpoint: netip.AddrPortFrom(p.Endpoint, uint16(port)), allowed: allowed}, p.Name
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
	// text is the description for humans. It is empty for a keepalive-only update, which Ensure and Drift do not
	// report.
	text string
}

// plan returns the peers to set and, if prune is true, the peers to remove.
func plan(want, have map[wgtypes.Key]peer, names map[wgtypes.Key]string, prune bool) (set, remove []change) {
	for _, k := range slices.SortedFunc(maps.Keys(want), byKey) {
		h, exists := have[k]
		if c, differs := diff(k, want[k], h, exists, prune); differs {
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
	return set, remove
}

func byKey(a, b wgtypes.Key) int { return bytes.Compare(a[:], b[:]) }

// diff compares the desired state of a peer with its current state. It returns the necessary change, and reports
// whether there is one. The change sets only the fields that differ, so that the peer keeps its session.
func diff(k wgtypes.Key, want, have peer, exists, prune bool) (change, bool) {
	c := change{cfg: wgtypes.PeerConfig{PublicKey: k}}
	if !exists {
		c.text = "it is new"
	}
	if have.endpoint != want.endpoint {
		c.cfg.Endpoint = net.UDPAddrFromAddrPort(want.endpoint)
		if exists {
			c.text = fmt.Sprintf("its endpoint is %s, not %s", have.endpoint, want.endpoint)
		}
	}
	add, remove := difference(want.allowed, have.allowed), difference(have.allowed, want.allowed)
	switch {
	case prune && len(remove) > 0:
		// WireGuard cannot remove single ranges, so replace all.
		c.cfg.ReplaceAllowedIPs, add = true, difference(want.allowed, nil)
		fallthrough
	case len(add) > 0:
		for _, p := range add {
			ipNet := net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
			c.cfg.AllowedIPs = append(c.cfg.AllowedIPs, ipNet)
		}
		if exists {
			c.text = fmt.Sprintf("its ranges are %v, not %v", difference(have.allowed, nil), difference(want.allowed, nil))
		}
	}
	// A new peer gets its keepalive in the next call of Ensure, after our firewall allows the peer. A keepalive now
	// would start a handshake that the firewall blocks. That would delay the connection by five seconds, WireGuard's
	// retry interval.
	keepalive := firstKeepalive
	if have.handshake || !exists {
		keepalive = 0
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
