package doctor

import (
	"fmt"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// calicoPort is Calico's VXLAN port. Calico drops packets to this port unless they come from its own nodes.
const calicoPort = 4789

// checkDevices finds devices and ports that the agent needs, but that another program uses.
func checkDevices(s fabric.Settings, n node, c *agent.Config, h host) []report.Check {
	r := report.Report{Checks: []report.Check{checkDevice(s, n, c.OverlayDevice(s), h)}}
	if n.kind == fabric.KindNomad {
		r.Add(checkBridge(s, c, h))
	}
	r.Add(checkPort(s, c.OverlayDevice(s), h))
	return r.Checks
}

// hasOverlay reports whether the overlay device exists and belongs to this node's agent.
func hasOverlay(s fabric.Settings, n node, name string, h host) bool {
	l, ok := h.link(name)
	// Compare the MAC address only for VXLAN, because WireGuard devices have none.
	return ok && l.kind == s.Backend && (s.Backend != fabric.BackendVXLAN || l.mac == n.id.MAC().String())
}

func checkDevice(s fabric.Settings, n node, name string, h host) report.Check {
	check := report.Check{Where: atMachine, What: "device " + name, Result: report.OK, Found: "free"}
	l, ok := h.link(name)
	switch {
	case !ok:
		return check
	case hasOverlay(s, n, name, h):
		check.Found = "used by the agent"
		return check
	case l.kind == fabric.BackendVXLAN:
		check.Found = fmt.Sprintf("a VXLAN device of another program (VNI %d, port %d, %s)", l.vni, l.port, l.mac)
	default:
		check.Found = "a " + l.kind + " of another program"
	}
	check.Result, check.Breaks = report.Fail, "the agent cannot create the overlay, or replaces this device"
	check.Remedy = "set device to another name in the agent's configuration, or: ip link del " + name
	return check
}

// checkBridge checks that no other program uses the bridge. The agent would remove that program's
// addresses from the bridge.
func checkBridge(s fabric.Settings, c *agent.Config, h host) report.Check {
	check := report.Check{Where: atMachine, What: "bridge " + c.CNI.Bridge, Result: report.OK, Found: "free"}
	l, ok := h.link(c.CNI.Bridge)
	if !ok {
		return check
	}
	const remedy = "set cni.bridge to another name in the agent's configuration"
	if l.kind != "bridge" {
		check.Result, check.Found = report.Fail, "a "+l.kind+" of another program"
		check.Breaks, check.Remedy = "pods have no network", remedy
		return check
	}
	for _, a := range l.addrs {
		if !s.BurstCIDR.Contains(a.Addr()) && a.Addr() != c.DNS.Address {
			check.Result, check.Found = report.Fail, "a bridge of another program, with the address "+a.String()
			check.Breaks, check.Remedy = "the agent removes this address", remedy
			return check
		}
	}
	check.Found = "used by the agent"
	return check
}

func checkPort(s fabric.Settings, own string, h host) report.Check {
	check := report.Check{Where: atMachine, What: fmt.Sprintf("UDP port %d", s.Port), Result: report.OK, Found: "free"}
	const remedy = "set port to another port for all machines (netbridge fabric set)"
	usedByAgent := false
	for _, l := range h.links {
		if l.name == own {
			usedByAgent = true
			continue
		}
		if l.kind == s.Backend && l.port == s.Port {
			check.Result, check.Found = report.Fail, fmt.Sprintf("also used by %s (VNI %d)", l.name, l.vni)
			check.Breaks = "the other overlay stops working, because the agent accepts only packets of its peers"
			check.Remedy = remedy
			return check
		}
	}
	if usedByAgent {
		check.Found = "used by the agent"
	}
	switch {
	case h.sockets[s.Port] && !usedByAgent:
		check.Result, check.Found = report.Fail, "used by another program"
		check.Breaks = "the agent cannot set up the overlay device"
		check.Remedy = fmt.Sprintf("stop the program (ss -ulnp sport = %d shows it), or %s", s.Port, remedy)
	case s.Port == calicoPort && slices.ContainsFunc(h.links, func(l link) bool { return isCalico(l.name) }):
		check.Result, check.Found = report.Fail, "used by Calico"
		check.Breaks, check.Remedy = "Calico drops packets on this port that do not come from its own nodes", remedy
	}
	return check
}
