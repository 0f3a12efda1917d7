package doctor

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/coreos/go-iptables/iptables"
	"github.com/google/nftables"
	"github.com/vishvananda/netlink"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/xtables"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// machine describes the kernel features and the programs that the agent depends on.
type machine struct {
	// nftablesErr is set if doctor cannot read nftables, for example because it does not run as root.
	nftablesErr error
	// dropChains are the nftables chains that drop forwarded packets by default, except the FORWARD chain of iptables.
	dropChains []string
	// firewalld has a warning if firewalld rejects the packets from the agent's devices.
	firewalld []report.Check
	// iptables reports whether the program iptables is installed.
	iptables bool
	// iptablesDrops reports whether iptables' FORWARD chain drops packets by default.
	iptablesDrops bool
	// vxlanErr is the error from creating a VXLAN device as a test.
	vxlanErr error
	// vxlanTested reports whether doctor tried to create a VXLAN device. It skips the test for other backends, or
	// without root permissions.
	vxlanTested bool
	// forwarding has the values of up to two sysctls, in this order:
	//   - net.ipv4.ip_forward
	//   - net.ipv4.conf.DEVICE.forwarding, if the overlay device exists
	forwarding []string
	// strictDevice names a device with strict reverse path filtering (rp_filter=1), or is empty. Doctor checks just one
	// device: the device with the IP address that peers send tunnel packets to.
	strictDevice string
	// otherRoute lists the peer addresses that this machine reaches through a device other than strictDevice.
	otherRoute []netip.Addr
	// kubeProxy reports whether kube-proxy's rules exist.
	kubeProxy bool
	// bridgeNF is net.bridge.bridge-nf-call-iptables. It is empty without the module br_netfilter.
	bridgeNF string
}

func inspectMachine(device string, n node) machine {
	m := machine{
		forwarding: []string{sysctl("net/ipv4/ip_forward")},
		bridgeNF:   sysctl("net/bridge/bridge-nf-call-iptables"),
	}
	if v := sysctl("net/ipv4/conf", device, "forwarding"); v != "" {
		m.forwarding = append(m.forwarding, v)
	}
	m.inspectChains()
	if m.nftablesErr == nil {
		m.inspectIptables()
		if n.settings == nil || n.settings.Backend == fabric.BackendVXLAN {
			m.vxlanTested, m.vxlanErr = true, testVXLAN()
		}
	}
	m.inspectReversePath(n)
	return m
}

// inspectChains reads the nftables chains. They include the chains of iptables-nft and kube-proxy.
func (m *machine) inspectChains() {
	c, err := nftables.New()
	if err != nil {
		m.nftablesErr = err
		return
	}
	chains, err := c.ListChainsOfTableFamily(nftables.TableFamilyIPv4)
	inet, inetErr := c.ListChainsOfTableFamily(nftables.TableFamilyINet)
	if m.nftablesErr = errors.Join(err, inetErr); m.nftablesErr != nil {
		return
	}
	for _, ch := range append(chains, inet...) {
		m.kubeProxy = m.kubeProxy || ch.Table.Name == "kube-proxy" || ch.Name == "KUBE-SERVICES"
		if ch.Hooknum == nil || *ch.Hooknum != *nftables.ChainHookForward ||
			ch.Policy == nil || *ch.Policy != nftables.ChainPolicyDrop {
			continue
		}
		if ch.Table.Family == nftables.TableFamilyIPv4 && ch.Table.Name == "filter" && ch.Name == "FORWARD" {
			m.iptablesDrops = true
			continue
		}
		m.dropChains = append(m.dropChains, ch.Table.Name+" "+ch.Name)
	}
}

// inspectIptables reads the rules with the program iptables, because inspectChains cannot see iptables-legacy rules.
func (m *machine) inspectIptables() {
	m.iptables = xtables.Installed()
	// The agent reports it if a program fails.
	_ = xtables.Each("filter", "FORWARD", func(ipt *iptables.IPTables) error {
		rules, err := ipt.List("filter", "FORWARD")
		m.iptablesDrops = m.iptablesDrops || slices.ContainsFunc(rules, func(r string) bool {
			return strings.HasPrefix(r, "-P FORWARD") && !strings.HasSuffix(r, "ACCEPT")
		})
		return err
	})
	_ = xtables.Each("nat", "KUBE-SERVICES", func(ipt *iptables.IPTables) error {
		exists, err := ipt.ChainExists("nat", "KUBE-SERVICES")
		m.kubeProxy = m.kubeProxy || exists
		return err
	})
}

// testVXLAN creates a VXLAN device and deletes it. The device stays down, so it does not occupy its UDP port.
func testVXLAN() error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = fmt.Sprintf("nbd%d", os.Getpid())
	l := &netlink.Vxlan{LinkAttrs: attrs, VxlanId: 1<<24 - 1, Port: 65535}
	if err := netlink.LinkAdd(l); err != nil {
		return err
	}
	return netlink.LinkDel(l)
}

// inspectReversePath finds the peers whose packets the kernel drops because of strict reverse path filtering
// (rp_filter=1). The effective rp_filter of a device is the maximum of its own setting and net.ipv4.conf.all.rp_filter
// (Documentation/networking/ip-sysctl.rst).
func (m *machine) inspectReversePath(n node) {
	addrs, err := netlink.AddrList(nil, netlink.FAMILY_V4)
	if err != nil || !n.endpoint.IsValid() {
		return
	}
	index := 0
	for _, a := range addrs {
		if a.IP.Equal(n.endpoint.AsSlice()) {
			index = a.LinkIndex
		}
	}
	l, err := netlink.LinkByIndex(index)
	if err != nil {
		return
	}
	name := l.Attrs().Name
	all, own := number(sysctl("net/ipv4/conf/all/rp_filter")), number(sysctl("net/ipv4/conf", name, "rp_filter"))
	if max(all, own) != 1 {
		return
	}
	m.strictDevice = name
	if n.last == nil {
		return
	}
	for _, p := range n.last.Peers {
		routes, err := netlink.RouteGet(p.Endpoint.AsSlice())
		if err == nil && len(routes) > 0 && routes[0].LinkIndex != index {
			m.otherRoute = append(m.otherRoute, p.Endpoint)
		}
	}
	slices.SortFunc(m.otherRoute, netip.Addr.Compare)
}

func number(s string) int {
	n, _ := strconv.Atoi(s)
	return n
}

// checkMachine returns the checks of the machine. The parameter `configured` is true if the agent has already set up
// this machine.
func checkMachine(m machine, configured bool, kind string) []report.Check {
	var r report.Report
	switch {
	case m.nftablesErr == nil:
		r.OK(atMachine, "rights", "sufficient to configure the network")
	case errors.Is(m.nftablesErr, syscall.EPERM):
		r.Add(report.Check{
			Where: atMachine, What: "rights", Result: report.Fail,
			Found:  "not root: " + m.nftablesErr.Error(),
			Breaks: "the agent cannot configure the network",
			Remedy: "run netbridge as root, or with CAP_NET_ADMIN and CAP_SYS_ADMIN",
		})
	default:
		r.Add(report.Check{
			Where: atMachine, What: "rights", Result: report.Fail,
			Found:  "nftables does not work: " + m.nftablesErr.Error(),
			Breaks: "packets are dropped, and pods do not see the addresses of their callers",
			Remedy: "modprobe nf_tables (the kernel needs CONFIG_NF_TABLES)",
		})
	}
	r.Add(checkForward(m)...)
	if m.vxlanTested {
		r.Add(checkVXLAN(m.vxlanErr))
	}
	r.Add(checkForwarding(m.forwarding, configured))
	r.Add(checkReversePath(m))
	if kind == fabric.KindNomad && m.kubeProxy {
		r.Add(checkBridgeNF(m.bridgeNF))
	}
	return r.Checks
}

func checkForward(m machine) []report.Check {
	const what = "forwarded packets"
	r := report.Report{Checks: m.firewalld}
	switch {
	case m.iptablesDrops && !m.iptables:
		r.Add(report.Check{
			Where: atMachine, What: what, Result: report.Fail,
			Found:  "the FORWARD chain of iptables drops them, and the program iptables is not installed",
			Breaks: "no packets pass between pods and the overlay",
			Remedy: "apt-get install iptables, or: nft chain ip filter FORWARD '{ policy accept; }'",
		})
	case m.iptablesDrops:
		r.OK(atMachine, what, "the FORWARD chain of iptables drops them, but the agent adds rules that accept them")
	case len(m.dropChains)+len(m.firewalld) == 0:
		r.OK(atMachine, what, "no chain drops them by default")
	}
	for _, c := range m.dropChains {
		// Warn, because the user must change this chain. The netbridge agent cannot override it from its own table: in
		// nftables, a drop in any chain is final.
		r.Add(report.Check{
			Where: atMachine, What: what, Result: report.Warn,
			Found:  "the nftables chain " + c + " drops them by default",
			Breaks: "no packets pass between pods and the overlay, unless this chain accepts them",
			Remedy: "accept packets from and to the overlay device and the pod bridge in this chain",
		})
	}
	return r.Checks
}

func checkVXLAN(err error) report.Check {
	if err == nil {
		return report.Check{Where: atMachine, What: "VXLAN", Result: report.OK, Found: "supported"}
	}
	return report.Check{
		Where: atMachine, What: "VXLAN", Result: report.Fail,
		Found:  "cannot create a device: " + err.Error(),
		Breaks: "this machine has no overlay",
		Remedy: "modprobe vxlan && echo vxlan > /etc/modules-load.d/netbridge.conf",
	}
}

func checkForwarding(values []string, configured bool) report.Check {
	c := report.Check{Where: atMachine, What: "ip_forward", Result: report.OK, Found: "on"}
	if !slices.ContainsFunc(values, func(v string) bool { return v != "1" }) {
		return c
	}
	c.Remedy = "sysctl -w net.ipv4.ip_forward=1 && echo net.ipv4.ip_forward=1 > /etc/sysctl.d/90-netbridge.conf"
	if configured {
		c.Result, c.Found = report.Fail, "off, another program has disabled it"
		c.Breaks = "no packets pass between pods and the overlay until the agent enables it, within 10 s"
		return c
	}
	c.Result, c.Found = report.Warn, "off"
	c.Breaks = "nothing, if no other program disables it after the agent has enabled it"
	return c
}

func checkReversePath(m machine) report.Check {
	c := report.Check{Where: atMachine, What: "rp_filter", Result: report.OK}
	switch {
	case m.strictDevice == "":
		c.Found = "not strict on the underlay"
	case len(m.otherRoute) == 0:
		c.Found = "strict on " + m.strictDevice + ", which has the routes to all peers"
	default:
		c.Result = report.Fail
		c.Found = fmt.Sprintf("strict on %s, but another device has the route to %s", m.strictDevice, shortList(m.otherRoute))
		c.Breaks = "packets from these peers are dropped"
		c.Remedy = "sysctl -w net.ipv4.conf.all.rp_filter=2, or route these peers through " + m.strictDevice
	}
	return c
}

// checkBridgeNF checks that br_netfilter is enabled. A pod may call a Service whose backend pod is on the same bridge.
// The response then crosses only the bridge. Without br_netfilter, it bypasses connection tracking, so the kernel does
// not undo kube-proxy's address translation.
func checkBridgeNF(value string) report.Check {
	c := report.Check{Where: atMachine, What: "br_netfilter", Result: report.OK, Found: "on, as kube-proxy requires"}
	if value != "1" {
		c.Result, c.Found = report.Warn, "off, but kube-proxy requires it"
		c.Breaks = "a pod that calls a Service gets no response from a pod on the same client"
		c.Remedy = hostcheck.BridgeFilterRemedy
	}
	return c
}

// shortList formats at most five items as a comma-separated list. A longer list ends with the number of omitted items,
// such as "3 more".
func shortList[T fmt.Stringer](items []T) string {
	const limit = 5
	var out []string
	for _, i := range items[:min(limit, len(items))] {
		out = append(out, i.String())
	}
	if n := len(items) - limit; n > 0 {
		out = append(out, fmt.Sprintf("%d more", n))
	}
	return strings.Join(out, ", ")
}

// checkDNSServers finds DNS servers that pods cannot reach. If this machine has no kube-proxy, pods cannot reach a
// server at the cluster IP of a Service.
func checkDNSServers(s fabric.Settings, kubeProxy bool) []report.Check {
	const what = "dns.servers"
	var services []netip.Addr
	for _, a := range s.DNS.Servers {
		if s.ServiceCIDR.IsValid() && s.ServiceCIDR.Contains(a) {
			services = append(services, a)
		}
	}
	switch {
	case len(s.DNS.Servers) == 0:
		return nil
	case len(services) > 0 && !kubeProxy:
		return []report.Check{{
			Where: atFabric, What: what, Result: report.Fail,
			Found:  shortList(services) + " is the address of a Service, but this machine has no kube-proxy",
			Breaks: "pods on this client cannot resolve the names of the cluster",
			Remedy: "run nomad-kubelet nomad-setup, which starts kube-proxy, " +
				"or set dns.servers to the addresses of CoreDNS pods (netbridge fabric set)",
		}}
	}
	return []report.Check{{Where: atFabric, What: what, Result: report.OK, Found: shortList(s.DNS.Servers)}}
}
