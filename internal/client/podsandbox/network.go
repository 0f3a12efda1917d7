package podsandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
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
var oneAtATime = make(chan struct{}, 1)

// network is the pod network as a Nomad client has it now.
type network struct {
	plugins []string
	dir     string
	config  *libcni.NetworkConfigList
}

// findNetwork reads the pod network of the Nomad client with the given configuration files.
func findNetwork(nomadFiles []string) (n network, err error) {
	return network{plugins: reconnect.PluginDirs(nomadFiles), dir: reconnect.ConfigDir(nomadFiles)}.reread()
}

func (n network) reread() (_ network, err error) {
	if n.config, err = libcni.LoadNetworkConf(n.dir, podNetwork); err != nil {
		return n, fmt.Errorf("read the pod network from Nomad's cni_config_dir: %w", err)
	}
	return n, nil
}

// cacheDir is where the library keeps its results. No plugin of the pod network needs them.
const cacheDir = "cni"

// call returns the library and its argument for an allocation.
func (n network) call(allocation string) (libcni.CNI, *libcni.RuntimeConf) {
	dir := podns.Of(allocation)
	return libcni.NewCNIConfigWithCacheDir(n.plugins, dir.Path(cacheDir), nil),
		&libcni.RuntimeConf{ContainerID: allocation, NetNS: dir.Namespace("net"), IfName: "eth0"}
}

// connect gives an allocation its device and address. netbridge keeps the address until [network.disconnect].
func (n network) connect(waiting context.Context, allocation string) (netip.Addr, error) {
	select {
	case oneAtATime <- struct{}{}:
		defer func() { <-oneAtATime }()
	case <-waiting.Done():
		return netip.Addr{}, waiting.Err()
	}
	defer os.RemoveAll(podns.Of(allocation).Path(cacheDir)) // it would take a page from /dev/shm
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
