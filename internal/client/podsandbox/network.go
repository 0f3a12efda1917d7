package podsandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/containernetworking/cni/libcni"
	current "github.com/containernetworking/cni/pkg/types/100"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/reconnect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

// podNetwork is the name of netbridge's CNI network.
const podNetwork = "netbridge"

// pluginTimeout limits one call of its plugins. Nothing else interrupts them.
const pluginTimeout = time.Minute

// oneAtATime is held while a pod is connected. Nomad does the same, and it bounds the plugins' memory.
var oneAtATime sync.Mutex

// network is the pod network as a Nomad client has it now.
type network struct {
	plugins []string
	config  *libcni.NetworkConfigList
}

// findNetwork reads the pod network of the Nomad client with the given configuration files.
func findNetwork(nomadFiles []string) (n network, err error) {
	n.plugins = reconnect.PluginDirs(nomadFiles)
	if n.config, err = libcni.LoadNetworkConf(reconnect.ConfigDir(nomadFiles), podNetwork); err != nil {
		return n, fmt.Errorf("read the pod network from Nomad's cni_config_dir: %w", err)
	}
	return n, nil
}

// call returns the library and its argument for an allocation. The library's cache ends with the namespaces.
func (n network) call(allocation string) (libcni.CNI, *libcni.RuntimeConf) {
	dir := podns.Of(allocation)
	return libcni.NewCNIConfigWithCacheDir(n.plugins, dir.Path("cni"), nil),
		&libcni.RuntimeConf{ContainerID: allocation, NetNS: dir.Namespace("net"), IfName: "eth0"}
}

// connect gives an allocation its device and address. netbridge keeps the address until [network.disconnect].
func (n network) connect(allocation string) (netip.Addr, error) {
	oneAtATime.Lock()
	defer oneAtATime.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), pluginTimeout)
	defer cancel()
	cni, pod := n.call(allocation)
	added, err := cni.AddNetworkList(ctx, n.config, pod)
	if err != nil {
		return netip.Addr{}, err
	}
	result, err := current.GetResult(added)
	if err != nil {
		return netip.Addr{}, err
	}
	for _, c := range result.IPs {
		if address, _ := netip.AddrFromSlice(c.Address.IP.To4()); address.IsGlobalUnicast() {
			return address, nil
		}
	}
	return netip.Addr{}, errors.New("the pod network has assigned no address")
}

func (n network) disconnect(allocation string) error {
	ctx, cancel := context.WithTimeout(context.Background(), pluginTimeout)
	defer cancel()
	cni, pod := n.call(allocation)
	return cni.DelNetworkList(ctx, n.config, pod)
}

// isolates reports whether an address still waits for its NetworkPolicies. The plugins have closed it to all.
func (n network) isolates(address netip.Addr) bool {
	return slices.ContainsFunc(n.config.Plugins, func(p *libcni.PluginConfig) bool {
		var plugin struct {
			IPAM struct{ NetworkPolicies bool }
		}
		return json.Unmarshal(p.Bytes, &plugin) != nil || plugin.IPAM.NetworkPolicies
	}) && policyrules.Read()[address] == policyrules.Isolated
}
