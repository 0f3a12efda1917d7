package podsandbox

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"github.com/containernetworking/cni/libcni"
	current "github.com/containernetworking/cni/pkg/types/100"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/reconnect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podnet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
)

// pluginTimeout limits one call of the plugins. Nothing else interrupts them.
const pluginTimeout = time.Minute

// oneAtATime is held while a pod is connected. Nomad does the same, and it bounds the plugins' memory.
var oneAtATime = make(chan struct{}, 1)

// network is the pod network as a Nomad client has it now.
type network struct {
	plugins []string
	config  *libcni.NetworkConfigList
}

// findNetwork reads the pod network of the Nomad client with the given configuration files.
func findNetwork(nomadFiles []string) (n network, err error) {
	n.plugins = reconnect.PluginDirs(nomadFiles)
	if n.config, err = libcni.LoadNetworkConf(reconnect.ConfigDir(nomadFiles), podnet.Name); err != nil {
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
