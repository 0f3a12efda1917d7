package configguard

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// infer returns the applied configuration of a release that has stored none: base, corrected by the jobs and the Nodes
// of the pods. A Node counts only if Nomad has the job of one of its pods, because any kubelet can label its own.
func (w *workloads) infer(base *config.Config) *config.Config {
	c := clone(base)
	for _, p := range w.pods {
		cluster, _, _ := strings.Cut(strings.TrimPrefix(p.jobID, "k8s-"), "-")
		if p.jobID != translate.JobID(cluster, p.uid) {
			continue
		}
		labels := p.node.Labels
		name := cmp.Or(labels[nodelabels.VirtualNode], p.node.Name)
		if find(c, name) == nil {
			// A second installation with our ID would have another Nomad namespace, and a Lease of its own.
			e := base.LeaderElection
			renamed := slices.IndexFunc(base.VirtualNodes, func(n config.VirtualNode) bool {
				isNew := !slices.ContainsFunc(n.NodeNames(), func(name string) bool { return w.nodes[name] != nil })
				return n.Namespace == p.jobNamespace || isNew && !e.Disabled && e.Name == "nomad-kubelet"
			})
			if cluster != base.Cluster || renamed < 0 {
				continue
			}
			like := base.VirtualNodes[renamed]
			c.VirtualNodes = append(c.VirtualNodes, config.VirtualNode{
				Name: name, Network: like.Network, NetworkPolicies: like.NetworkPolicies, ClusterDNS: like.ClusterDNS,
				ClusterDomain: like.ClusterDomain,
			})
			c.Complete()
		}
		vn := find(c, name)
		if !vn.HasNode(p.node.Name) {
			number, _ := strconv.Atoi(p.node.Name[strings.LastIndexByte(p.node.Name, '-')+1:])
			wider := *vn
			wider.NodePerClient, wider.MaxClients = true, max(vn.MaxClients, min(number, config.HighestMaxClients))
			if !wider.HasNode(p.node.Name) {
				continue
			}
			*vn = wider
		}
		c.Cluster, vn.Namespace = cluster, p.jobNamespace
		if _, configured := vn.Labels[poolLabel]; !configured {
			vn.NodePool = cmp.Or(labels[poolLabel], vn.NodePool)
		}
		vn.Taints = new(slices.DeleteFunc(slices.Clone(*vn.Taints), func(t corev1.Taint) bool {
			return t.Effect == corev1.TaintEffectNoExecute &&
				!slices.ContainsFunc(p.node.Spec.Taints, func(has corev1.Taint) bool { return has.MatchTaint(&t) })
		}))
	}
	return c
}
