package cniconf

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/moby/sys/atomicwriter"

	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
)

// Network is the name of the CNI network.
const Network = "netbridge"

// Config has the settings for the CNI configuration file.
type Config struct {
	// Bridge is the name of the bridge device.
	Bridge string
	// MAC is the hardware address that the bridge must have.
	MAC net.HardwareAddr
	// MTU is the MTU of the pods, in bytes.
	MTU int
	// Blocks are the address ranges of this node.
	Blocks []netip.Prefix
	// DataDir is the directory in which netbridge-ipam stores the assigned addresses.
	DataDir string
	// HostPorts publishes the ports of allocations on the client's address. This slows down the start of pods: each pod
	// needs iptables rules, and Nomad sets up only one pod's network at a time.
	HostPorts bool
	// NetworkPolicies is true if the agent enforces NetworkPolicies.
	NetworkPolicies bool
}

type list struct {
	CNIVersion string `json:"cniVersion"`
	Name       string `json:"name"`
	Plugins    []any  `json:"plugins"`
}

type loopback struct {
	Type string `json:"type"`
}

type bridge struct {
	Type        string      `json:"type"`
	Bridge      string      `json:"bridge"`
	IPMasq      bool        `json:"ipMasq"`
	HairpinMode bool        `json:"hairpinMode"`
	MTU         int         `json:"mtu"`
	IPAM        ipam.Config `json:"ipam"`
}

type portmap struct {
	Type         string          `json:"type"`
	Capabilities map[string]bool `json:"capabilities"`
	SNAT         bool            `json:"snat"`
}

// Render returns the content of the CNI configuration file. The file assigns no IP addresses to the bridge, because the
// package netbridge/bridge does that.
func Render(c Config) ([]byte, error) {
	if len(c.Blocks) == 0 {
		return nil, errors.New("render CNI configuration: the node has no address blocks")
	}
	plugins := []any{
		// VMs need it. netbridge-ipam could do its work, but after a downgrade, the old program gets this file.
		loopback{"loopback"},
		bridge{
			Type: "bridge", Bridge: c.Bridge, HairpinMode: true, MTU: c.MTU,
			IPAM: ipam.Config{
				Type: ipam.Plugin, DataDir: c.DataDir, Blocks: c.Blocks, BridgeMAC: c.MAC.String(),
				FilterSource: true, NetworkPolicies: c.NetworkPolicies,
			},
		},
	}
	if c.HostPorts {
		plugins = append(plugins, portmap{"portmap", map[string]bool{"portMappings": true}, true})
	}
	return json.MarshalIndent(list{CNIVersion: "1.0.0", Name: Network, Plugins: plugins}, "", "  ")
}

// Write writes the file atomically if its content has changed, and reports whether it did.
func Write(file string, c Config) (bool, error) {
	data, err := Render(c)
	if err != nil {
		return false, err
	}
	old, err := os.ReadFile(file)
	if err == nil && bytes.Equal(old, data) {
		return false, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, fmt.Errorf("write the CNI network: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return false, fmt.Errorf("write the CNI network: %w", err)
	}
	// Write atomically, so that a power failure cannot leave the file empty. With an empty file, the Nomad client does
	// not start (client/fingerprint/cni.go). The netbridge agent is a Nomad job, so it could not repair the file.
	if err := atomicwriter.WriteFile(file, data, 0o644); err != nil {
		return false, fmt.Errorf("write the CNI network: %w", err)
	}
	return true, nil
}
