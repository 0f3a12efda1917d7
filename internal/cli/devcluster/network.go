package devcluster

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

func hasDevice(name string) bool {
	_, err := net.InterfaceByName(name)
	return err == nil
}

// createBridge creates a bridge with an address, unless it exists.
func createBridge(ctx context.Context, name string, address netip.Prefix) error {
	if hasDevice(name) {
		return nil
	}
	// Set a fixed MAC address. By default, a bridge uses the MAC address of one of its ports. When the pod on
	// that port ends, the address changes, and the ARP entries of the other pods become wrong.
	sum := sha256.Sum256([]byte(name))
	mac := net.HardwareAddr{0x02, sum[0], sum[1], sum[2], sum[3], sum[4]}
	for _, args := range [][]string{
		{"link", "add", name, "address", mac.String(), "type", "bridge"},
		{"address", "add", address.String(), "dev", name},
		{"link", "set", name, "up"},
	} {
		if err := ip(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// createPodBridge creates the network bridge that Nomad connects pods to. Nomad itself would create it when the first
// pod starts. That is too late, because the kubelet API of the virtual nodes listens on the bridge's address.
func (c *Cluster) createPodBridge(ctx context.Context) error {
	subnet := netip.MustParsePrefix(c.podSubnet())
	return createBridge(ctx, c.bridge(), netip.PrefixFrom(subnet.Addr().Next(), subnet.Bits()))
}

// nodeIP returns the IP address that all virtual nodes share. It is this machine's address in the pod subnet, so only
// pods and this machine can reach it.
//
// The API server refuses to connect to a kubelet on a loopback address, so 127.0.0.1 would not work
// (pkg/registry/core/node/strategy.go, isProxyableHostname).
func (c *Cluster) nodeIP() string { return netip.MustParsePrefix(c.podSubnet()).Addr().Next().String() }

// KubeletAddress returns the address of the first virtual node's kubelet API. Do not use it with an external
// Kubernetes.
func (c *Cluster) KubeletAddress() string {
	return net.JoinHostPort(c.nodeIP(), strconv.Itoa(c.Ports.Kubelet))
}

// insertRules inserts the iptables rules that are missing. iptables is the command line that runs the program.
func insertRules(ctx context.Context, iptables string, rules ...string) error {
	for _, rule := range rules {
		if run(ctx, "", strings.Fields(iptables+" -w -C "+rule)...) == nil {
			continue
		}
		if err := run(ctx, "", strings.Fields(iptables+" -w -I "+rule)...); err != nil {
			return err
		}
	}
	return nil
}

// clearNetwork removes the pods' bridge, and the addresses and firewall rules that CNI created for the pods. It keeps
// the machine-wide iptables chains ([sharedChains]) if other pods use them.
func (c *Cluster) clearNetwork() error {
	_, subnet, err := net.ParseCIDR(c.podSubnet())
	if err != nil {
		return err
	}
	addresses, _ := os.ReadDir("/var/run/cni/nomad")
	for _, e := range addresses {
		if ip := net.ParseIP(e.Name()); ip != nil && subnet.Contains(ip) {
			os.Remove(filepath.Join("/var/run/cni/nomad", e.Name()))
		}
	}
	if err := c.deleteBridge(c.bridge()); err != nil {
		return err
	}
	c.clearFirewall(subnet)
	return nil
}

func (c *Cluster) deleteBridge(name string) error {
	if !hasDevice(name) {
		return nil
	}
	if out, err := exec.Command(lookPath("ip"), "link", "delete", name).CombinedOutput(); err != nil {
		return fmt.Errorf("delete bridge %s: %s", name, strings.TrimSpace(string(out)))
	}
	c.printf("  removed bridge %s", name)
	return nil
}

// clearFirewall removes the rules that CNI created for the pods of a subnet.
func (c *Cluster) clearFirewall(subnet *net.IPNet) {
	n := 0
	onlyCluster := len(otherClusters(c.opts.Dir)) == 0
	for _, table := range []string{"nat", "filter"} {
		save, err := exec.Command(lookPath("iptables-save"), "-t", table).Output()
		if err != nil {
			return // without iptables there are no rules
		}
		for _, args := range obsoleteRules(string(save), subnet, onlyCluster) {
			if exec.Command(lookPath("iptables"), append([]string{"-w", "-t", table}, args...)...).Run() == nil {
				n++
			}
		}
	}
	if n > 0 {
		c.printf("  removed %d firewall rules and chains", n)
	}
}

var (
	ruleWord = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\S+`)
	address  = regexp.MustCompile(`\b\d+\.\d+\.\d+\.\d+\b`)
)

// sharedChains are the iptables chains that all pods of a machine share. They are created by Nomad and by the CNI
// plugins firewall and portmap.
var sharedChains = []string{
	"CNI-FORWARD", "NOMAD-ADMIN", "CNI-HOSTPORT-DNAT", "CNI-HOSTPORT-MASQ", "CNI-HOSTPORT-SETMARK", "CNI-ADMIN",
}

// obsoleteRules returns the iptables arguments that delete the rules and chains of a pod subnet. `save` is the output
// of iptables-save.
func obsoleteRules(save string, subnet *net.IPNet, onlyCluster bool) [][]string {
	type rule struct {
		chain string
		words []string
	}
	var rules []rule
	var chains []string
	for _, line := range strings.Split(save, "\n") {
		if name, ok := strings.CutPrefix(line, ":"); ok {
			chains = append(chains, strings.Fields(name)[0])
		}
		if !strings.HasPrefix(line, "-A ") {
			continue
		}
		words := ruleWord.FindAllString(line, -1)
		for i, w := range words {
			if strings.HasPrefix(w, `"`) {
				words[i] = strings.NewReplacer(`\"`, `"`, `\\`, `\`).Replace(w[1 : len(w)-1])
			}
		}
		rules = append(rules, rule{words[1], words})
	}
	ofPods := func(r rule) bool {
		for _, a := range address.FindAllString(strings.Join(r.words, " "), -1) {
			if ip := net.ParseIP(a); ip != nil && subnet.Contains(ip) {
				return true
			}
		}
		return false
	}
	isShared := func(chain string) bool { return slices.Contains(sharedChains, chain) }

	// Find the per-pod chains. Such a chain has a rule with the pod's address.
	podChains := map[string]bool{}
	for _, r := range rules {
		if strings.HasPrefix(r.chain, "CNI-") && !isShared(r.chain) && ofPods(r) {
			podChains[r.chain] = true
		}
	}
	target := func(r rule) string {
		for i, w := range r.words[:len(r.words)-1] {
			if w == "-j" {
				return r.words[i+1]
			}
		}
		return ""
	}
	// Put the commands that delete chains (-X) last. iptables cannot delete a chain while a rule jumps to it.
	var commands, deleteChains [][]string
	remaining := map[string]int{}
	for _, r := range rules {
		switch {
		case podChains[r.chain]:
		case podChains[target(r)], ofPods(r):
			commands = append(commands, append([]string{"-D"}, r.words[1:]...))
		default:
			remaining[r.chain]++
		}
	}
	for chain := range podChains {
		commands = append(commands, []string{"-F", chain})
		deleteChains = append(deleteChains, []string{"-X", chain})
	}
	// All pods on this machine use [sharedChains]. Keep those chains if another dev cluster is running, or if pods
	// outside this cluster still have rules there.
	if !onlyCluster || sharedInUse(remaining) {
		return append(commands, deleteChains...)
	}
	for _, r := range rules {
		if isShared(target(r)) && !podChains[r.chain] {
			commands = append(commands, append([]string{"-D"}, r.words[1:]...))
		}
	}
	for _, chain := range chains {
		if isShared(chain) {
			commands = append(commands, []string{"-F", chain})
			deleteChains = append(deleteChains, []string{"-X", chain})
		}
	}
	return append(commands, deleteChains...)
}

// sharedInUse reports whether pods outside this cluster use [sharedChains]. `remaining` has the number of rules that
// stay in each chain after this cluster's rules are deleted.
func sharedInUse(remaining map[string]int) bool {
	// Even without pods, CNI-FORWARD has one rule: the firewall plugin's jump to NOMAD-ADMIN or CNI-ADMIN.
	return remaining["CNI-FORWARD"] > 1 || remaining["NOMAD-ADMIN"] > 0 || remaining["CNI-HOSTPORT-DNAT"] > 0
}
