package stats

import (
	"maps"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// Claim is a PersistentVolumeClaim that a pod uses.
type Claim struct {
	// Name is the claim's name, and Volume its name in the pod.
	Name, Volume string
	// Size is in bytes.
	Size int64
	// Dirs has the places where it can be on a client; see [agentapi.ClaimsRequest.Dirs].
	Dirs []string
}

// claimDir is a directory on a client.
type claimDir struct{ client, dir string }

type claimRecord struct {
	last agentapi.ClaimStats
	read time.Time
}

// claimTargets returns the claims of the running pods, by client.
func claimTargets(pods []Pod) map[string][]agentapi.UsageTarget {
	out := map[string][]agentapi.UsageTarget{}
	for _, p := range pods {
		if len(p.Containers) == 0 {
			continue
		}
		client := p.Containers[0].Client
		for _, c := range p.Claims {
			for _, dir := range c.Dirs {
				out[client] = append(out[client], agentapi.UsageTarget{Claim: dir, Namespace: p.Object.Namespace})
			}
		}
	}
	return out
}

func (g *Gatherer) updateClaims(now time.Time, r *readings) {
	maps.DeleteFunc(g.claims, func(_ claimDir, c claimRecord) bool { return stale(c.read, now) })
	for at, s := range r.claims {
		g.claims[at] = claimRecord{s, now}
	}
}

// volumeStats returns the measured claims of a pod that has a running container.
func (g *Gatherer) volumeStats(p Pod) (all []statsapi.VolumeStats) {
	for _, c := range p.Claims {
		for _, dir := range c.Dirs {
			if found, ok := g.claims[claimDir{p.Containers[0].Client, dir}]; ok {
				if podmount.IsShared(dir) || found.last.Whole {
					c.Size = found.last.On.Bytes.Total // as on a kubelet, the file system says how large it is
				}
				all = append(all, statsapi.VolumeStats{
					Name: c.Volume, PVCRef: &statsapi.PVCReference{Name: c.Name, Namespace: p.Object.Namespace},
					FsStats: claimStats(c.Size, found.last),
				})
				break
			}
		}
	}
	return all
}

// claimStats describes a directory like a file system of the claim's size. It is also full if the client's disk is.
func claimStats(size int64, s agentapi.ClaimStats) statsapi.FsStats {
	value := func(n int64) *uint64 { return new(uint64(max(n, 0))) }
	inodes := min(s.Used.Inodes, s.On.Inodes.Total) // btrfs has no fixed number, and reports 0 for all values
	return statsapi.FsStats{
		Time: metav1.NewTime(s.At), CapacityBytes: value(size), UsedBytes: value(s.Used.Bytes),
		AvailableBytes: value(min(size-s.Used.Bytes, s.On.Bytes.Available)),
		Inodes:         value(inodes + s.On.Inodes.Available),
		InodesUsed:     value(inodes), InodesFree: value(s.On.Inodes.Available),
	}
}
