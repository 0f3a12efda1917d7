package reconnect

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/google/nftables"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kubeproxy"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
)

// netbridge is the name of its CNI network and of its nftables table. kubeProxy is that of a task.
const netbridge, kubeProxy = "netbridge", "kube-proxy"

// AwaitPodNetwork waits until the pod network serves the address of the allocation in a directory. After a reboot, its
// programs start together with the pods. The error names what is still missing after two minutes.
func AwaitPodNetwork(ctx context.Context, dir, address string) error {
	_, network, err := attachment(libcni.NewCNIConfigWithCacheDir(nil, assume.CNICache, nil), filepath.Base(dir))
	ip, invalid := netip.ParseAddr(address)
	if err != nil || invalid != nil || network.Name != netbridge {
		return nil
	}
	return AwaitRules(ctx, dir, ip)
}

// AwaitRules is [AwaitPodNetwork] for an address that is known to be in the pod network.
func AwaitRules(ctx context.Context, dir string, ip netip.Addr) error {
	proxies, _ := filepath.Glob(filepath.Join(filepath.Dir(dir), "*", kubeProxy)) // the pattern is valid
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		what := missing(ip, len(proxies) > 0)
		if what == "" {
			return nil
		}
		if !timeutil.Sleep(ctx, 200*time.Millisecond) {
			return fmt.Errorf("the client still lacks %s", what)
		}
	}
}

func missing(pod netip.Addr, hasProxy bool) string {
	tables, _ := new(nftables.Conn).ListTablesOfFamily(nftables.TableFamilyIPv4) // none after an error
	has := func(name string) bool {
		return slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == name })
	}
	switch {
	case !has(netbridge):
		return "the rules of netbridge"
	case has(policyrules.Table) && policyrules.Read()[pod] == policyrules.Isolated:
		return "the pod's NetworkPolicies"
	case hasProxy && !kubeproxy.HasServices():
		return "the rules of kube-proxy"
	}
	return ""
}
