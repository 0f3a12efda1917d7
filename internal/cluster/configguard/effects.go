package configguard

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const poolLabel = translate.Domain + "/node-pool"

// hasClient reports whether a client of the virtual node was is in the pool of now.
func (w *workloads) hasClient(id string, was, now config.VirtualNode) bool {
	if c := w.clients[id]; c != nil {
		return nomadclients.InPool(c.NodePool, c.Datacenter, now.NodePool, now.Datacenters)
	}
	dropped := func(dc string) bool { return !slices.Contains(now.Datacenters, dc) }
	return (now.NodePool == was.NodePool || now.NodePool == api.NodePoolAll) &&
		(len(now.Datacenters) == 0 || len(was.Datacenters) > 0 && !slices.ContainsFunc(was.Datacenters, dropped))
}

// relabel returns a Node of the virtual node was with the labels that it would have in now.
func relabel(n *corev1.Node, was, now config.VirtualNode) *corev1.Node {
	out := &corev1.Node{}
	out.Name, out.Labels = n.Name, maps.Clone(n.Labels)
	maps.DeleteFunc(out.Labels, func(key, _ string) bool {
		_, configured := was.Labels[key]
		meta, isMeta := strings.CutPrefix(key, config.MetaLabelPrefix)
		class, isRuntime := strings.CutPrefix(key, nodelabels.RuntimePrefix)
		if isRuntime && now.LabelledRuntimes()[class].Driver == "" {
			return true
		}
		return configured || isMeta && slices.Contains(was.ClientMeta, meta) && !slices.Contains(now.ClientMeta, meta)
	})
	out.Labels[nodelabels.VirtualNode], out.Labels[poolLabel] = now.Name, now.NodePool
	out.Labels[translate.Domain+"/network"] = strings.ReplaceAll(string(now.Network), "/", "-")
	out.Labels[nodelabels.Sandbox] = strconv.FormatBool(now.HasSandbox())
	maps.Copy(out.Labels, now.Labels)
	return out
}

// losesPod reports whether a pod would lose its Node or its client, or be deleted by its DaemonSet.
func (w *workloads) losesPod(p pod, was, now config.VirtualNode) bool {
	suits := func(vn config.VirtualNode) bool {
		ok, _ := nodeaffinity.GetRequiredNodeAffinity(&corev1.Pod{Spec: *p.daemonSet}).Match(relabel(p.node, was, vn))
		return ok
	}
	return !now.HasNode(p.node.Name) || p.daemonSet != nil && suits(was) && !suits(now) ||
		p.allocation != "" && w.hasClient(p.client, was, was) && !w.hasClient(p.client, was, now)
}

// serves reports whether a claim on the clients of the virtual node was could be used on one of the others.
func (w *workloads) serves(c claim, was config.VirtualNode, others ...config.VirtualNode) bool {
	if c.isLocal() && w.clients != nil && w.clients[c.Client] == nil {
		return false // its client is gone
	}
	for _, now := range others {
		if now.Name == "" || c.isLocal() && !w.hasClient(c.Client, was, now) {
			continue
		}
		for _, n := range w.nodes {
			client := n.Labels[nodelabels.ClientID]
			if !was.HasNode(n.Name) || client != "" && (c.isLocal() && client != c.Client || !w.hasClient(client, was, now)) {
				continue
			}
			labels := relabel(n, was, now).Labels
			switch {
			case !now.NodePerClient:
				labels[corev1.LabelHostname] = now.Name
				maps.DeleteFunc(labels, func(key, _ string) bool {
					return key == nodelabels.ClientID || key == nodelabels.ClientName || strings.HasPrefix(key, nodelabels.HostVolumePrefix)
				})
			case client == "": // the clients get Nodes, and the volumes of the pool's Node go with them
				labels[corev1.LabelHostname], labels[nodelabels.ClientID] = now.Name, c.Client
			case now.HasNode(n.Name):
			case w.poolSize(now) > now.MaxClients: // the client may get no other name
				continue
			default:
				delete(labels, corev1.LabelHostname)
			}
			if volume.CheckNodeAffinity(c.pv, labels) == nil {
				return true
			}
		}
	}
	return false
}

func (w *workloads) poolSize(vn config.VirtualNode) (n int) {
	for id := range w.clients {
		if w.hasClient(id, vn, vn) {
			n++
		}
	}
	return n
}

// isOtherNomad reports whether a connection finds none of the clients that have pods or claims. If the applied one no
// longer works, keeping it helps nobody.
func (w *workloads) isOtherNomad(ctx context.Context, next config.Nomad) bool {
	if w.clients == nil {
		return false
	}
	_, clients := w.readClients(ctx, next)
	placed := false
	for _, p := range w.pods {
		if placed = placed || p.allocation != ""; clients[p.client] != nil {
			return false
		}
	}
	for _, c := range w.claims {
		if placed = placed || c.isLocal(); clients[c.Client] != nil {
			return false
		}
	}
	return placed
}

// newlyFull returns the clients on which one of the [podDisks] has pressure only with the next thresholds. Nomad reports
// inodes as a share, so their number is estimated from the default of mkfs.ext4. Each disk may have Docker's data.
func (w *workloads) newlyFull(ctx context.Context, was, next config.DiskPressure) map[string]bool {
	const bytesPerInode = 16 << 10
	ctx, cancel := context.WithTimeout(ctx, nomadTimeout)
	defer cancel()
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(10)
	full := map[string]bool{}
	for id, c := range w.clients {
		if c.Status != api.NodeStatusReady {
			continue
		}
		g.Go(func() error {
			stats, err := w.nomad.Nodes().Stats(id, (&api.QueryOptions{}).WithContext(ctx))
			if err != nil || stats.AllocDirStats == nil {
				return err
			}
			pressed := func(disk *api.HostDiskStats, d config.DiskPressure) bool {
				inodes := int64(disk.Size) / bytesPerInode
				return int64(disk.Available) < d.BytesWithImages(int64(disk.Size)) ||
					float64(inodes)*(1-disk.InodesUsedPercent/100) < float64(d.Inodes(inodes))
			}
			mu.Lock()
			defer mu.Unlock()
			full[id] = slices.ContainsFunc(podDisks(stats), func(disk *api.HostDiskStats) bool {
				return pressed(disk, next) && !pressed(disk, was)
			})
			return nil
		})
	}
	_ = g.Wait() // a client that does not answer is not judged
	return full
}

// podDisks returns the disk of the allocations, and those with the default directories of Docker and containerd. Nomad
// does not report where these really are.
func podDisks(stats *api.HostStats) []*api.HostDiskStats {
	disks := []*api.HostDiskStats{stats.AllocDirStats}
	for _, dir := range []string{"/var/lib/docker", "/var/lib/containerd"} {
		for _, mount := range []string{dir, "/var/lib", "/var", "/"} {
			if i := slices.IndexFunc(stats.DiskStats, func(d *api.HostDiskStats) bool { return d.Mountpoint == mount }); i >= 0 {
				disks = append(disks, stats.DiskStats[i])
				break
			}
		}
	}
	return disks
}
