package reconnect

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/nftables"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kubeproxy"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podnet"
)

// netbridge is the name of its nftables table. kubeProxy is that of a task.
const netbridge, kubeProxy = "netbridge", "kube-proxy"

// AwaitPodNetwork waits until the client has the rules of the pod network, if the allocation in a directory is in it.
// After a reboot, its programs start together with the pods. The error names what is still missing after two minutes.
func AwaitPodNetwork(ctx context.Context, dir string) error {
	if !podnet.Has(filepath.Base(dir), "") {
		return nil
	}
	return AwaitRules(ctx, dir)
}

// AwaitRules is [AwaitPodNetwork] for an allocation that is known to be in the pod network.
func AwaitRules(ctx context.Context, dir string) error {
	proxies, _ := filepath.Glob(filepath.Join(filepath.Dir(dir), "*", kubeProxy)) // the pattern is valid
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		what := missing(len(proxies) > 0)
		if what == "" {
			return nil
		}
		if !timeutil.Sleep(ctx, 200*time.Millisecond) {
			return fmt.Errorf("the client still lacks %s, and the pod no longer waits for them", what)
		}
	}
}

func missing(hasProxy bool) string {
	tables, _ := new(nftables.Conn).ListTablesOfFamily(nftables.TableFamilyIPv4) // none after an error
	switch {
	case !slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == netbridge }):
		return "the rules of netbridge"
	case hasProxy && !kubeproxy.HasServices():
		return "the rules of kube-proxy"
	}
	return ""
}
