package ipam

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	current "github.com/containernetworking/cni/pkg/types/100"
	"github.com/containernetworking/cni/pkg/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/sourcefilter"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

// Plugin is the name of the IPAM executable. The CNI bridge plugin calls it.
const Plugin = "netbridge-ipam"

// Config is the "ipam" section of the CNI configuration.
type Config struct {
	Type string `json:"type"`
	// DataDir is the directory of the address store.
	DataDir string `json:"dataDir"`
	// Blocks are the address ranges of this node.
	Blocks []netip.Prefix `json:"blocks"`
	// BridgeMAC is the MAC address that the bridge must have (see setBridgeMAC). It is optional.
	BridgeMAC string `json:"bridgeMAC,omitempty"`
	// FilterSource drops packets from the pod that have a forged source address.
	FilterSource bool `json:"filterSource,omitempty"`
	// NetworkPolicies, if true, blocks a new pod's connections until the netbridge agent has checked the pod's
	// policies.
	NetworkPolicies bool `json:"networkPolicies,omitempty"`
}

type network struct {
	CNIVersion string `json:"cniVersion"`
	Name       string `json:"name"`
	// Bridge is the name of the bridge device. It is a setting of the bridge plugin, which passes its whole
	// configuration to the IPAM plugin.
	Bridge string `json:"bridge"`
	IPAM   Config `json:"ipam"`
	// PrevResult is the result of ADD in a CHECK.
	PrevResult *struct{ IPs []*current.IPConfig } `json:"prevResult"`
}

// Main runs the plugin. If it is started without a CNI command, the plugin prints the given text.
func Main(about string) {
	skel.PluginMainFuncs(skel.CNIFuncs{Add: add, Check: check, Del: del}, version.All, about)
}

func open(args *skel.CmdArgs) (*Store, network, Owner, error) {
	var n network
	if err := json.Unmarshal(args.StdinData, &n); err != nil {
		return nil, n, Owner{}, fmt.Errorf("network configuration: %w", err)
	}
	if n.IPAM.DataDir == "" {
		return nil, n, Owner{}, fmt.Errorf("network configuration: ipam.dataDir is missing")
	}
	s, err := Open(n.IPAM.DataDir)
	return s, n, Owner{Container: args.ContainerID, Interface: args.IfName, Network: n.Name, Netns: args.Netns}, err
}

func add(args *skel.CmdArgs) error {
	s, n, owner, err := open(args)
	if err != nil {
		return err
	}
	if err := setBridgeMAC(n.Bridge, n.IPAM.BridgeMAC); err != nil {
		return err
	}
	addr, block, err := s.Add(owner, n.IPAM.Blocks)
	if err != nil {
		return err
	}
	if err := restrict(args, n, addr); err != nil {
		return errors.Join(err, s.Release(owner))
	}
	gateway := net.IP(fabric.Gateway(block).AsSlice())
	return types.PrintResult(&current.Result{
		CNIVersion: current.ImplementedSpecVersion,
		IPs: []*current.IPConfig{{
			Address: net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(block.Bits(), 32)},
			Gateway: gateway,
		}},
		Routes: []*types.Route{{Dst: net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}, GW: gateway}},
	}, n.CNIVersion)
}

// restrict applies the options NetworkPolicies and FilterSource to a new pod. The CNI plugin must do this, because the
// pod can send packets before the agent notices it.
func restrict(args *skel.CmdArgs, n network, addr netip.Addr) error {
	if n.IPAM.NetworkPolicies {
		if err := policyrules.Isolate(n.Bridge, addr); err != nil {
			return err
		}
	}
	if !n.IPAM.FilterSource {
		return nil
	}
	pod, err := netdial.Open(args.Netns)
	if err != nil {
		return err
	}
	defer pod.Close()
	return sourcefilter.Add(pod, args.IfName, addr)
}

func check(args *skel.CmdArgs) error {
	s, n, owner, err := open(args)
	if err != nil {
		return err
	}
	addr, found, err := s.Find(owner)
	reserved := func(c *current.IPConfig) bool { return c != nil && c.Address.IP.Equal(addr.AsSlice()) }
	switch {
	case err != nil:
		return err
	case !found:
		return fmt.Errorf("container %s has no address", args.ContainerID)
	case n.PrevResult != nil && !slices.ContainsFunc(n.PrevResult.IPs, reserved):
		return fmt.Errorf("container %s does not use its address %s", args.ContainerID, addr)
	}
	return nil
}

func del(args *skel.CmdArgs) error {
	s, _, owner, err := open(args)
	if err != nil {
		return err
	}
	return s.Release(owner)
}
