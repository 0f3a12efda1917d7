package install

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// clientPolicy is the Nomad policy of the token that each client of the pod network has.
type clientPolicy struct {
	*Clusters
	name string
	// namespaces are those whose jobs the token reads.
	namespaces []string
	// autoscaled has the virtual nodes in the pod network whose clients come from a machine image.
	autoscaled []config.VirtualNode
}

// writesNodes matches the policy of the first four releases, whose agents write their metadata themselves.
var writesNodes = regexp.MustCompile(`node\s*\{\s*policy\s*=\s*"write"`)

// planClientPolicy narrows the policy of an earlier release only if no client needs it any more.
func (n *network) planClientPolicy(ctx context.Context, p *Plan, name string, cfg *config.Config) error {
	policy := &clientPolicy{Clusters: n.Clusters, name: name}
	if !n.values.IgnoreNetworkPolicies {
		policy.namespaces = podNamespaces(n.changes.withApplied(cfg))
	}
	policy.autoscaled = slices.DeleteFunc(slices.Clone(cfg.VirtualNodes), func(vn config.VirtualNode) bool {
		return vn.Autoscale == nil || slices.Contains(n.excluded, vn.Name)
	})
	old, _, err := n.Nomad.ACLPolicies().Info(name, query(ctx, ""))
	found, err := exists(err)
	var earlier []string
	if found && writesNodes.MatchString(old.Rules) {
		earlier, err = policy.earlierClients(ctx)
	}
	if err != nil {
		return err
	}
	if len(earlier) > 0 {
		n.widePolicy, n.Warnings = policy, append(n.Warnings, policy.warning(earlier))
		return nil
	}
	return policy.plan(ctx, p)
}

func (c *clientPolicy) plan(ctx context.Context, p *Plan) error {
	reason := "Each client has its token. It changes nothing in Nomad. It reads the clients, to keep their addresses apart."
	if len(c.namespaces) > 0 {
		reason += "\nFor NetworkPolicies, it reads all jobs in the namespaces of pods: " + strings.Join(c.namespaces, ", ")
	}
	rules := forNamespaces(deploynomad.NetbridgeAgent, c.namespaces)
	return c.planNomadPolicy(ctx, p, &api.ACLPolicy{Name: c.name, Rules: rules}, reason)
}

// earlierClients returns the names of the clients in the pod network whose reports have not reached the leader. That
// needs the current release of netbridge, of the agent and of the leader. A client that is down can return.
func (c *clientPolicy) earlierClients(ctx context.Context) (names []string, err error) {
	allocs, _, err := c.Nomad.Jobs().Allocations(netbridge, false, query(ctx, netbridge))
	if err != nil {
		return nil, err
	}
	if names, err = c.unseenImages(ctx); err != nil {
		return nil, err
	}
	q := query(ctx, "")
	q.Filter = fmt.Sprintf("%q not in Meta", readiness.RelayedMeta)
	clients, _, err := c.Nomad.Nodes().List(q)
	for _, client := range clients {
		joined := slices.ContainsFunc(allocs, func(a *api.AllocationListStub) bool {
			return a.NodeID == client.ID && a.DesiredStatus == api.AllocDesiredStatusRun
		})
		if !joined {
			node, _, err := c.Nomad.Nodes().Info(client.ID, query(ctx, ""))
			found, err := exists(err)
			if err != nil {
				return nil, err
			}
			joined = found && node.Meta[translate.NetbridgeMeta] != ""
		}
		if joined {
			names = append(names, printable.Line(client.Name))
		}
	}
	slices.Sort(names)
	return names, err
}

// unseenImages names the autoscaled pools of which no client has reported. Their image may have an earlier release.
func (c *clientPolicy) unseenImages(ctx context.Context) (names []string, err error) {
	q := query(ctx, "")
	q.Filter = fmt.Sprintf("%q in Meta", readiness.RelayedMeta)
	current, _, err := c.Nomad.Nodes().List(q)
	for _, vn := range c.autoscaled {
		if !slices.ContainsFunc(current, func(client *api.NodeListStub) bool {
			return nomadclients.InPool(client.NodePool, client.Datacenter, vn.NodePool, vn.Datacenters)
		}) {
			names = append(names, "the next client of virtual node "+vn.Name)
		}
	}
	return names, err
}

func (c *clientPolicy) warning(earlier []string) string {
	const most = 10
	if len(earlier) > most {
		earlier = append(earlier[:most:most], fmt.Sprintf("and %d more", len(earlier)-most))
	}
	return "With Nomad policy " + c.name + ", each client can drain and purge clients, and read all jobs.\n" +
		"These clients need it until they and the chart run this release: " + strings.Join(earlier, ", ") + "\n" +
		"install --apply narrows it at its end if it can. Otherwise, run nomad-setup --apply after the upgrade."
}

// narrowPatience is the time for the next client to report. Nomad updates one every 10 seconds.
const narrowPatience = 30 * time.Second

// narrow writes the policy as soon as no client needs the earlier one. It waits while their number falls.
func (c *clientPolicy) narrow(ctx context.Context, w io.Writer) error {
	for fewest, end := -1, time.Now(); ; timeutil.Sleep(ctx, 2*time.Second) {
		earlier, err := c.earlierClients(ctx)
		switch {
		case err != nil:
			return err
		case len(earlier) == 0:
			var p Plan
			if err := c.plan(ctx, &p); err != nil {
				return err
			}
			return p.Run(w, true)
		case fewest < 0 || len(earlier) < fewest:
			fewest, end = len(earlier), time.Now().Add(narrowPatience)
			fmt.Fprintf(w, "Waiting for %d clients, to narrow their Nomad token.\n", fewest)
		case time.Now().After(end):
			fmt.Fprintf(w, "WARNING: %s\n", c.warning(earlier))
			return nil
		}
	}
}
