package install

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/configguard"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// changeCheck collects the changes of the values that would stop or abandon pods or claims. Its zero value is for a
// cluster without the chart.
type changeCheck struct {
	guard configguard.Guard
	// applied differs from the chart's ConfigMap while nomad-kubelet holds a change back.
	applied *config.Config
	// pending has the keys of the chart's ConfigMap that are not applied, although they could be.
	pending  []string
	refusals []string
}

// checkChanges must precede [Clusters.useClusterID].
func (c *Clusters) checkChanges(ctx context.Context, v *values) error {
	installed, err := c.kubectl.installed(ctx)
	if found, err := exists(err); !found {
		return err
	}
	wanted, derived := *v.config, v.config.Site.Cluster(c.id)
	wanted.Cluster, installed.Cluster = cmp.Or(wanted.Cluster, derived), cmp.Or(installed.Cluster, derived)
	wanted.VirtualNodes = slices.Clone(wanted.VirtualNodes)
	for i, vn := range wanted.VirtualNodes {
		if v.podNetwork.On() && !slices.Contains(v.otherNetwork, vn.Name) { // as the chart does
			wanted.VirtualNodes[i].Network = translate.NetworkNetbridge
		}
	}
	c.changes.guard = configguard.Guard{
		Kube: c.kube, Installed: installed,
		// Only the pods of the chart have the files for their connection.
		Connect: func(config.Nomad) (*api.Client, error) { return c.Nomad, nil },
	}
	verdict, err := c.changes.guard.Review(ctx, &wanted)
	if err != nil {
		return err
	}
	c.changes.applied = verdict.Applied
	if len(verdict.Harmless) > 0 {
		delivered, err := c.changes.guard.Review(ctx, installed)
		if c.changes.pending = delivered.Harmless; err != nil {
			return err
		}
	}
	for _, conflict := range verdict.Conflicts {
		c.changes.refusals = append(c.changes.refusals, "config."+conflict.String())
	}
	if v.Replicas != nil && *v.Replicas == 0 {
		return c.changes.refuse(ctx, configguard.Conflict{
			Key: "replicas", Change: "is 0", Harm: "The Nodes would become unreachable, and Kubernetes would evict",
		}, func(config.VirtualNode) bool { return true })
	}
	return nil
}

// withApplied adds the virtual nodes that the leader still serves. It needs their permissions until it is replaced.
func (k *changeCheck) withApplied(cfg *config.Config) *config.Config {
	if k.applied == nil {
		return cfg
	}
	return &config.Config{VirtualNodes: slices.Concat(cfg.VirtualNodes, k.applied.VirtualNodes)}
}

// planRestart applies the keys that Helm has delivered already, and that nomad-kubelet has held back.
func (k *changeCheck) planRestart(ctx context.Context, p *Plan, kubectl Kubectl) {
	if len(k.pending) > 0 {
		p.add("restart nomad-kubelet", "It has not applied "+strings.Join(k.pending, ", "),
			func() error { return errorOf(kubectl.Output(ctx, "rollout", "restart", "deployment/"+Name)) })
	}
}

// refuse is for a key that nomad-kubelet itself does not act on. It harms all pods of the selected virtual nodes.
func (k *changeCheck) refuse(ctx context.Context, c configguard.Conflict, selected func(config.VirtualNode) bool) (err error) {
	if k.applied == nil {
		return nil
	}
	nodes := slices.DeleteFunc(slices.Clone(k.applied.VirtualNodes), func(n config.VirtualNode) bool { return !selected(n) })
	if len(nodes) == 0 {
		return nil
	}
	if c.Victims, err = k.guard.Pods(ctx, nodes); len(c.Victims) > 0 {
		c.Remedy = "Set the key back. To change it, first remove these pods with kubectl drain."
		k.refusals = append(k.refusals, c.String())
	}
	return err
}

// refuseOnNetwork is refuse for a key of the pod network, if its value changes.
func (k *changeCheck) refuseOnNetwork(ctx context.Context, key, was, now string) error {
	return k.refuse(ctx, configguard.Conflict{
		Key: "podNetwork." + key, Change: "changes from " + was + " to " + now, Harm: "That would break the network of",
	}, func(n config.VirtualNode) bool { return was != now && n.Network == translate.NetworkNetbridge })
}
