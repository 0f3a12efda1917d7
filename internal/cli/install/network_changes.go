package install

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"

	"github.com/hashicorp/nomad/api"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/configguard"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// checkFixedSettings refuses what the store would refuse only after the earlier steps of the plan.
func (n *network) checkFixedSettings(ctx context.Context, was, now fabric.Settings) error {
	if !was.BurstCIDR.IsValid() {
		return nil // the store has no settings
	}
	check := func(key string, was, now any) error {
		return n.changes.refuseOnNetwork(ctx, "fabric."+key, fmt.Sprint(was), fmt.Sprint(now))
	}
	return cmp.Or(check("burstCIDR", was.BurstCIDR, now.BurstCIDR), check("hostCIDR", was.HostCIDR, now.HostCIDR),
		check("blockBits", was.BlockBits, now.BlockBits), check("backend", was.Backend, now.Backend))
}

// checkFixedVariables refuses a job of netbridge that forgets the addresses of pods, or leaves their clients. was and now
// are its variables, in HCL.
func (n *network) checkFixedVariables(ctx context.Context, was, now string, pools []string) (err error) {
	for _, name := range []string{"dns_address", "fabric", "records_namespace", "state_dir"} {
		value := regexp.MustCompile(`(?m)^(?:` + name + `|variable "` + name + `" \{[^}]*default) = (.*)`)
		in := func(variables string) string {
			return value.FindStringSubmatch(variables + "\n" + deploynomad.Netbridge)[1]
		}
		err = cmp.Or(err, n.changes.refuseOnNetwork(ctx, "jobVariables."+name, in(was), in(now)))
	}
	for _, name := range n.excluded {
		err = cmp.Or(err, n.changes.refuse(ctx, configguard.Conflict{
			Key: "config.virtualNodes[" + name + "].network", Change: "is no longer " + string(translate.NetworkNetbridge),
			Harm: "netbridge and kube-proxy would leave the clients of",
		}, func(vn config.VirtualNode) bool {
			return vn.Name == name && vn.Network == translate.NetworkNetbridge &&
				!slices.Contains(pools, vn.NodePool) && !slices.Contains(pools, api.NodePoolAll)
		}))
	}
	return err
}
