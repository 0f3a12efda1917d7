package configguard

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// change is a guarded key whose value differs.
type change struct {
	Conflict
	victims victims
	// undo gives the key its applied value.
	undo func()
}

type victims func(context.Context, *workloads) []string

// compare returns a change if the values differ.
func compare[T any](key string, applied T, next *T, harm string, v victims) []change {
	before, _ := json.Marshal(applied) // both were JSON before
	after, _ := json.Marshal(*next)
	if string(before) == string(after) || equality.Semantic.DeepEqual(applied, *next) {
		return nil
	}
	c := Conflict{Key: key, Change: fmt.Sprintf("changes from %s to %s", before, after), Harm: harm}
	return []change{{c, v, func() { *next = applied }}}
}

// undoneBy is for a change that was found by comparing something else than the key's own value.
func undoneBy(all []change, undo func()) []change {
	for i := range all {
		all[i].undo = undo
	}
	return all
}

const (
	jobsLost  = "nomad-kubelet would lose the Nomad jobs or volumes of"
	nodesLost = "No Node would serve"
)

// changes compares the guarded keys. TestEachKeyIsJudged says why the other keys need no guard.
func changes(applied, next *config.Config) []change {
	nodes := applied.VirtualNodes
	all := compare("nomad", withoutPassword(applied.Nomad), new(withoutPassword(next.Nomad)),
		"That Nomad does not answer, or lacks the clients of", func(ctx context.Context, w *workloads) []string {
			moved := withoutPassword(next.Nomad).Address != withoutPassword(applied.Nomad).Address ||
				next.Nomad.Region != applied.Nomad.Region
			if !moved || !w.isOtherNomad(ctx, next.Nomad) {
				return nil
			}
			names := w.podsOf(anyPod, nodes...)
			for _, c := range w.claims {
				names = append(names, c.name())
			}
			return names
		})
	all = slices.Concat(undoneBy(all, func() { next.Nomad = applied.Nomad }),
		compare("cluster", applied.Cluster, &next.Cluster, jobsLost, func(_ context.Context, w *workloads) []string {
			lost := func(p pod) bool { return !p.jobless && p.jobID != translate.JobID(next.Cluster, p.uid) }
			return append(w.podsOf(lost, nodes...), w.claimsOf(claim.isLocal, nodes...)...)
		}),
		compare("diskPressure", applied.DiskPressure, &next.DiskPressure, "Disk pressure would begin to evict",
			func(ctx context.Context, w *workloads) []string {
				full := w.newlyFull(ctx, applied.DiskPressure, next.DiskPressure)
				return w.podsOf(func(p pod) bool { return p.undrained() && full[p.client] }, nodes...)
			}))
	for _, vn := range nodes {
		all = append(all, nodeChanges(vn, next)...)
	}
	return all
}

func nodeChanges(was config.VirtualNode, next *config.Config) []change {
	at, now := "virtualNodes["+was.Name+"].", find(next, was.Name)
	// loses returns the victims of a key that decides which Nodes exist. set changes only that key.
	loses := func(set func(*config.VirtualNode)) victims {
		after := was
		set(&after)
		return func(_ context.Context, w *workloads) []string {
			return append(
				w.podsOf(func(p pod) bool { return p.undrained() && w.losesPod(p, was, after) }, was),
				w.claimsOf(func(c claim) bool { return !w.serves(c, was, after) && !w.serves(c, was, next.VirtualNodes...) }, was)...)
		}
	}
	stays := slices.ContainsFunc(next.VirtualNodes, func(n config.VirtualNode) bool { return n.Namespace == was.Namespace })
	inNamespace := func(c claim) bool { return c.Kind == claimvolume.NomadCSI && !stays }
	if now == nil {
		c := Conflict{Key: at + "name", Change: "is no longer in the configuration", Harm: nodesLost}
		gone := func(ctx context.Context, w *workloads) []string {
			all := loses(func(n *config.VirtualNode) { *n = config.VirtualNode{} })(ctx, w)
			// Nothing would stop the jobs that a drain leaves behind.
			more := append(w.podsOf(func(pod) bool { return !stays }, was), w.claimsOf(inNamespace, was)...)
			return append(all, sets.List(sets.New(more...).Delete(all...))...)
		}
		return []change{{c, gone, func() { next.VirtualNodes = append(next.VirtualNodes, kept(was, next)) }}}
	}
	return slices.Concat(
		compare(at+"namespace", was.Namespace, &now.Namespace, jobsLost, func(_ context.Context, w *workloads) []string {
			lost := func(p pod) bool { return !p.jobless && p.jobNamespace != now.Namespace }
			return append(w.podsOf(lost, was), w.claimsOf(inNamespace, was)...)
		}),
		compare(at+"nodePerClient", was.NodePerClient, &now.NodePerClient, nodesLost,
			loses(func(n *config.VirtualNode) { n.NodePerClient = now.NodePerClient })),
		compare(at+"maxClients", was.MaxClients, &now.MaxClients, nodesLost,
			loses(func(n *config.VirtualNode) { n.MaxClients = now.MaxClients })),
		compare(at+"nodePool", was.NodePool, &now.NodePool, "The pool would lose the clients of",
			loses(func(n *config.VirtualNode) { n.NodePool = now.NodePool })),
		compare(at+"datacenters", was.Datacenters, &now.Datacenters, "The pool would lose the clients of",
			loses(func(n *config.VirtualNode) { n.Datacenters = now.Datacenters })),
		compare(at+"labels", was.Labels, &now.Labels, "With these labels or nodeLabels, the Nodes would no longer suit",
			loses(func(n *config.VirtualNode) { n.Labels = now.Labels })),
		compare(at+"clientMeta", was.ClientMeta, &now.ClientMeta, "The Nodes would no longer suit",
			loses(func(n *config.VirtualNode) { n.ClientMeta = now.ClientMeta })),
		undoneBy(compare(at+"network", was.Network, &now.Network, "With that label, the Nodes would no longer suit",
			loses(func(n *config.VirtualNode) { n.Network = now.Network })),
			func() {
				now.Network, now.NetworkPolicies, now.ClusterDNS = was.Network, was.NetworkPolicies, was.ClusterDNS
			}),
		undoneBy(compare(at+"runtimes", sandboxLabel(was), new(sandboxLabel(*now)), "The Nodes would no longer suit",
			loses(func(n *config.VirtualNode) { copyRuntimes(n, now) })),
			func() { copyRuntimes(now, &was) }),
		compare(at+"taints", was.Taints, &now.Taints, "Kubernetes would evict", func(_ context.Context, w *workloads) []string {
			return w.podsOf(func(p pod) bool { return p.undrained() && evicts(*now.Taints, p) && !evicts(*was.Taints, p) }, was)
		}),
		compare(at+"autoscale", was.Autoscale, &now.Autoscale, "An Autoscaler that still runs could delete the clients of",
			func(_ context.Context, w *workloads) []string {
				return w.claimsOf(func(c claim) bool { return c.isLocal() && now.Autoscale == nil }, was)
			}))
}

func copyRuntimes(to, from *config.VirtualNode) {
	to.Runtimes, to.SandboxAcceptsVMs, to.SandboxClass = from.Runtimes, from.SandboxAcceptsVMs, from.SandboxClass
}

func sandboxLabel(vn config.VirtualNode) string { return fmt.Sprint("sandbox=", vn.HasSandbox()) }

// kept returns a removed virtual node as it goes on. The permissions for bursting may be gone, and only one virtual
// node can scale a pool.
func kept(vn config.VirtualNode, next *config.Config) config.VirtualNode {
	vn.Burst = nil
	for _, other := range next.VirtualNodes {
		if other.Autoscale != nil && other.NodePool == vn.NodePool {
			vn.Autoscale = nil
		}
	}
	return vn
}

// evicts reports whether a pod must leave a Node with these taints, at once or later.
func evicts(taints []corev1.Taint, p pod) bool {
	return slices.ContainsFunc(taints, func(taint corev1.Taint) bool {
		return taint.Effect == corev1.TaintEffectNoExecute && !slices.ContainsFunc(p.tolerations, func(t corev1.Toleration) bool {
			return t.TolerationSeconds == nil && t.ToleratesTaint(logr.Discard(), &taint, true)
		})
	})
}
