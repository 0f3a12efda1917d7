package reconnect

import (
	"encoding/json"
	"errors"
	"net/netip"
	"regexp"
	"slices"

	"github.com/containernetworking/cni/libcni"
	"github.com/coreos/go-iptables/iptables"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// openBridge lets connections reach the pods on Nomad's bridge. After a reboot, Nomad does that only for a new pod.
func openBridge(network *libcni.NetworkConfigList) error {
	i := slices.IndexFunc(network.Plugins, func(p *libcni.PluginConfig) bool { return p.Network.Type == "bridge" })
	if network.Name != assume.BridgeNetwork || i < 0 {
		return nil
	}
	var plugin struct {
		Bridge string
		IPAM   struct {
			Ranges [][]struct{ Subnet netip.Prefix }
		}
	}
	rules, err := iptables.New()
	if err := errors.Join(err, json.Unmarshal(network.Plugins[i].Bytes, &plugin)); err != nil {
		return err
	}
	_ = rules.NewChain("filter", assume.BridgeChain) // if the chain is still missing, the next step fails
	for _, r := range slices.Concat(plugin.IPAM.Ranges...) {
		if r.Subnet.Addr().Is4() {
			err = errors.Join(err,
				rules.AppendUnique("filter", assume.BridgeChain, "-o", plugin.Bridge, "-d", r.Subnet.String(), "-j", "ACCEPT"))
		}
	}
	return err
}

// masquerade matches a rule of the bridge plugin in the output of iptables -S.
var masquerade = regexp.MustCompile(`-s (\S+) -m comment --comment "name: \\"(.*)\\" id: \\"(.*)\\"" -j (CNI-\w+)$`)

// RemoveRules deletes the masquerading of an allocation. The bridge plugin does that only if it finds the pod's address
// in the namespace that it is called with, and Nomad knows only the first namespace.
func RemoveRules(allocation string) error {
	rules, err := iptables.New()
	if err != nil {
		return err
	}
	all, err := rules.List("nat", "POSTROUTING")
	for _, rule := range all {
		if m := masquerade.FindStringSubmatch(rule); m != nil && m[3] == allocation {
			source, comment, chain := m[1], `name: "`+m[2]+`" id: "`+allocation+`"`, m[4]
			err = errors.Join(err,
				rules.Delete("nat", "POSTROUTING", "-s", source, "-m", "comment", "--comment", comment, "-j", chain),
				rules.ClearAndDeleteChain("nat", chain))
		}
	}
	return err
}
