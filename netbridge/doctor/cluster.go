package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ippools"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// cluster describes the CNI setup (flannel, for example) of a Kubernetes node.
type cluster struct {
	// file is the path of the CNI configuration that the container runtime uses.
	file string
	// types are the plugin types in the CNI configuration.
	types []string
	err   error
	// flannel has the variables in flannel's subnet.env.
	flannel map[string]string
	// pools are Calico's IPPools. poolsErr says why they are not known.
	pools    ippools.Pools
	poolsErr error
}

func (d *Doctor) inspectCluster(ctx context.Context) cluster {
	var c cluster
	c.file, c.types, c.err = plugins(d.CNIDir)
	if data, err := textfile.Read(d.FlannelEnv); err == nil {
		c.flannel = map[string]string{}
		for line := range strings.Lines(string(data)) {
			if k, v, ok := strings.Cut(strings.TrimSpace(line), "="); ok {
				c.flannel[k] = v
			}
		}
	}
	if d.Kube == nil {
		c.poolsErr = errors.New("the configuration has no node.name, so the doctor does not ask Kubernetes")
		return c
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	c.pools, c.poolsErr = ippools.Read(ctx, d.Kube)
	return c
}

// plugins returns the alphabetically first CNI configuration file in dir, and its plugin types. Container runtimes
// choose the same file (containernetworking/cni, libcni, ConfFiles).
func plugins(dir string) (file string, types []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", nil, err
	}
	for _, e := range entries { // sorted by name
		if !slices.Contains([]string{".conf", ".conflist", ".json"}, filepath.Ext(e.Name())) {
			continue
		}
		file = filepath.Join(dir, e.Name())
		data, err := os.ReadFile(file)
		if err != nil {
			return file, nil, err
		}
		type plugin struct {
			Type string `json:"type"`
		}
		var conf struct {
			plugin
			Plugins []plugin `json:"plugins"`
		}
		if err := json.Unmarshal(data, &conf); err != nil {
			return file, nil, fmt.Errorf("%s: %w", file, err)
		}
		for _, p := range append(conf.Plugins, conf.plugin) {
			if p.Type != "" {
				types = append(types, p.Type)
			}
		}
		return file, types, nil
	}
	return "", nil, errors.New("no CNI configuration in " + dir)
}

func isCalico(device string) bool {
	return strings.HasPrefix(device, "cali") || device == "vxlan.calico"
}

func checkCluster(c cluster, s *fabric.Settings, podCIDRs []netip.Prefix, h host) []report.Check {
	hasDevice := func(match func(string) bool) bool {
		return slices.ContainsFunc(h.links, func(l link) bool { return match(l.name) })
	}
	hasPlugin := func(names ...string) bool {
		return slices.ContainsFunc(c.types, func(t string) bool { return slices.Contains(names, t) })
	}
	check := report.Check{Where: atCluster, What: "plugin"}
	switch {
	case hasPlugin("cilium-cni") || hasDevice(func(n string) bool { return n == "cilium_host" }):
		return checkCilium(s, h)
	case hasPlugin("calico") || hasDevice(isCalico):
		return checkCalico(c, s, hasDevice(func(n string) bool { return n == "bpfin.cali" }))
	case hasPlugin("flannel") || c.flannel != nil:
		return checkFlannel(c, s, podCIDRs)
	case hasPlugin("bridge", "ptp"):
		check.Result, check.Found = report.OK, strings.Join(c.types, ", ")+" in "+c.file
		return []report.Check{check}
	}
	check.Result, check.Found = report.Unknown, "netbridge does not know the plugins "+strings.Join(c.types, ", ")
	if c.err != nil {
		check.Found = c.err.Error()
	}
	check.Breaks = "pods may not reach Nomad: their packets must be routed by this machine and pass its nftables"
	check.Remedy = "set --cni-conf-dir, or run ip route get ADDRESS in a pod, with an address of burstCIDR"
	return []report.Check{check}
}

// checkPodAddresses finds pods whose addresses are outside the ranges that the node publishes in Consul.
//
// Calico and other plugins create a /32 route to a veth device for each pod, so these routes give the addresses. With
// Cilium, the function checks the address of the device cilium_host, which is in the same range as the pods.
func checkPodAddresses(podCIDRs []netip.Prefix, h host) []report.Check {
	var pods, outside []netip.Addr
	for _, r := range h.routes {
		if l, ok := h.link(r.dev); ok && l.kind == "veth" && len(l.addrs) == 0 && r.dst.IsSingleIP() {
			pods = append(pods, r.dst.Addr())
		}
	}
	if l, ok := h.link("cilium_host"); ok {
		for _, a := range l.addrs {
			pods = append(pods, a.Addr())
		}
	}
	for _, a := range pods {
		if !slices.ContainsFunc(podCIDRs, func(p netip.Prefix) bool { return p.Contains(a) }) {
			outside = append(outside, a)
		}
	}
	if len(pods) == 0 || len(podCIDRs) == 0 {
		return nil
	}
	check := report.Check{
		Where: atCluster, What: "pods' addresses", Result: report.OK, Found: "in " + shortList(podCIDRs),
	}
	if len(outside) > 0 {
		check.Result = report.Fail
		check.Found = shortList(outside) + " are not in this node's ranges " + shortList(podCIDRs)
		check.Breaks = "pods on Nomad cannot reach these pods"
		check.Remedy = addPodSubnet
	}
	return []report.Check{check}
}

// addPodSubnet is the remedy for pods outside the ranges of their Node.
const addPodSubnet = "add the range of the pods to podSubnets of the fabric: nomad-kubelet nomad-setup --apply"

func checkFlannel(c cluster, s *fabric.Settings, podCIDRs []netip.Prefix) []report.Check {
	r := report.Report{}
	r.OK(atCluster, "plugin", "flannel")
	network, err := netip.ParsePrefix(c.flannel["FLANNEL_NETWORK"])
	if err != nil || s == nil {
		return r.Checks
	}
	what := "flannel's network " + network.String()
	if containedIn(network, slices.Concat(s.ClusterCIDRs, s.PodSubnets)) {
		r.OK(atCluster, what, "in clusterCIDRs")
	} else {
		r.Add(report.Check{
			Where: atCluster, What: what, Result: report.Fail,
			Found:  "not in clusterCIDRs " + shortList(s.ClusterCIDRs),
			Breaks: "pods on Nomad cannot reach the cluster's pods, and see the addresses of their nodes",
			Remedy: "set clusterCIDRs: [" + network.String() + "] (netbridge fabric set)",
		})
	}
	// FLANNEL_SUBNET is the bridge's address in CIDR form, such as 10.244.1.1/24.
	subnet, err := netip.ParsePrefix(c.flannel["FLANNEL_SUBNET"])
	if err == nil && len(podCIDRs) > 0 && !slices.Contains(podCIDRs, subnet.Masked()) {
		r.Add(report.Check{
			Where: atCluster, What: "flannel's subnet", Result: report.Fail,
			Found:  subnet.Masked().String() + ", but this node's range is " + shortList(podCIDRs),
			Breaks: "pods on Nomad cannot reach the pods of this node",
			Remedy: "set node.podCIDRs: [" + subnet.Masked().String() + "] in the agent's configuration",
		})
	}
	return r.Checks
}

// containedIn reports whether one of the ranges contains p.
func containedIn(p netip.Prefix, ranges []netip.Prefix) bool {
	return slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Bits() <= p.Bits() && r.Contains(p.Addr()) })
}

// calicoPool is a command that creates a disabled IPPool for a range of the pod network. With this pool, Calico does
// not masquerade packets to the range (projectcalico/calico, issue 7446), and its BGP daemon does not announce routes
// to the range. The command is one line, so that users can copy it from the indented report.
const calicoPool = `echo '{"apiVersion":"%s","kind":"IPPool",` +
	`"metadata":{"name":"netbridge-%s"},` +
	`"spec":{"cidr":"%s","disabled":true,"disableBGPExport":true,"natOutgoing":false,` +
	`"ipipMode":"Never","vxlanMode":"Never","nodeSelector":"all()"}}' | kubectl apply -f -`

func checkCalico(c cluster, s *fabric.Settings, ebpf bool) []report.Check {
	r := report.Report{}
	r.OK(atCluster, "plugin", "Calico, which is not tested with netbridge")
	if ebpf {
		r.Add(report.Check{
			Where: atCluster, What: "Calico's data plane", Result: report.Warn, Found: "eBPF",
			Breaks: "packets bypass nftables, so pods on Nomad may see the address of a node instead of the pod's",
			Remedy: "kubectl patch installation default --type merge " +
				`-p '{"spec":{"calicoNetwork":{"linuxDataplane":"Iptables"}}}'`,
		})
	}
	if s == nil {
		return r.Checks
	}
	return append(r.Checks, checkPools(c, s))
}

func checkPools(c cluster, s *fabric.Settings) report.Check {
	var missing, commands []string
	for i, p := range []netip.Prefix{s.BurstCIDR, s.HostCIDR} {
		if !containedIn(p, c.pools.CIDRs) {
			missing = append(missing, p.String())
			commands = append(commands,
				fmt.Sprintf(calicoPool, cmp.Or(c.pools.API, "APIVERSION"), []string{"burst", "hosts"}[i], p))
		}
	}
	check := report.Check{
		Where: atCluster, What: "Calico's IPPools", Result: report.OK, Found: "contain burstCIDR and hostCIDR",
	}
	if len(missing) == 0 {
		return check
	}
	check.Result, check.Found = report.Warn, "none contains "+strings.Join(missing, " or ")
	check.Breaks = "packets of pods to Nomad may have the address of their node (with eBPF, they always do)"
	check.Remedy = strings.Join(commands, "\n")
	switch {
	case c.poolsErr != nil:
		check.Result, check.Found = report.Unknown, c.poolsErr.Error()
		check.Remedy = "kubectl get ippools -o yaml; if burstCIDR or hostCIDR is missing, with the apiVersion of these:\n" +
			check.Remedy
	case c.pools.API == "":
		check.Result, check.Found = report.Unknown, "not in Kubernetes"
		check.Remedy = "if Calico has its own etcd, create a disabled pool for " + strings.Join(missing, " and ") +
			" with calicoctl"
	}
	return check
}
