package diskwatch

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/claimvolume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// sample is one measurement during a shortage, in the short resource. The next one shows who still writes.
type sample struct {
	shortage fleet.Shortage
	pods     map[types.UID]int64
	claims   map[types.NamespacedName]int64
}

// evictable reports whether an eviction would end the pod.
func (w *Watch) evictable(p Pod) bool {
	return !podview.Finished(p.Pod) && !p.Alloc.ClientTerminalStatus() && !w.Evicted(p.Pod)
}

// consumers returns the pods that can be evicted, with their growth since the previous call. compared is false for the
// first call of a shortage.
func (w *Watch) consumers(
	s *fleet.Shortage, usage map[string]agentapi.DiskUsage, pods []Pod,
) (all []fleet.Consumer, compared bool) {
	last, now := w.last, sample{*s, map[types.UID]int64{}, map[types.NamespacedName]int64{}}
	if compared = last.pods != nil && last.shortage.Path == s.Path && last.shortage.OfInodes == s.OfInodes; !compared {
		last = sample{shortage: *s}
	}
	w.last = now
	unexplained := s.Missing() - last.shortage.Missing()
	var unmeasured []*fleet.Claim
	for _, p := range pods {
		if !w.evictable(p) {
			continue
		}
		uid := p.UID
		c := fleet.Consumer{Pod: p.Pod, Claims: slices.Clone(w.measuredClaims[uid])}
		for _, task := range podview.Tasks(p.Alloc) {
			c.Containers = append(c.Containers, usage[agentapi.ContainerName(p.Alloc.ID, task)])
		}
		now.pods[uid], _ = s.Usage(c)
		c.Growth = growth(last.pods, now.pods, uid)
		unexplained -= c.Growth
		for i := range c.Claims {
			claim := &c.Claims[i]
			if claim.Unmeasured != "" {
				unmeasured = append(unmeasured, claim)
				continue
			}
			name := types.NamespacedName{Namespace: p.Namespace, Name: claim.Name}
			now.claims[name] = s.Of(claim.Amount)
			claim.Growth = growth(last.claims, now.claims, name)
			unexplained -= claim.Growth
		}
		all = append(all, c)
	}
	if s.Notable(unexplained) {
		for _, claim := range unmeasured {
			claim.Growth = unexplained
		}
	}
	return all, compared
}

// growth returns 0 if the earlier sample lacks the key.
func growth[K comparable](earlier, later map[K]int64, key K) int64 {
	if before, ok := earlier[key]; ok {
		return later[key] - before
	}
	return 0
}

// measureClaims asks the agent for the claims that the pods can write on the short file system.
func (w *Watch) measureClaims(ctx context.Context, s *fleet.Shortage, pods []Pod) error {
	type use struct {
		pod   types.UID
		claim fleet.Claim
	}
	uses := map[string][]use{} // by directory
	request := agentapi.ClaimsRequest{Device: s.Device, Namespaces: map[string]string{}}
	for _, p := range pods {
		for name, c := range p.Claims {
			if c.Volume == nil || !w.evictable(p) || !writesClaim(p, name, c) {
				continue
			}
			for _, dir := range p.Dirs(c.Volume) {
				if uses[dir] == nil {
					request.Dirs = append(request.Dirs, dir)
					request.Namespaces[dir] = p.Namespace
				}
				uses[dir] = append(uses[dir], use{p.UID, fleet.Claim{Name: name, Size: c.Volume.Capacity.Storage().Value()}})
			}
		}
	}
	w.measuredClaims = map[types.UID][]fleet.Claim{}
	if len(uses) == 0 {
		return nil
	}
	measured, err := w.Agents.MeasureClaims(ctx, w.Client, request)
	for dir, usage := range measured {
		for _, u := range uses[dir] {
			u.claim.ClaimUsage = usage
			w.measuredClaims[u.pod] = append(w.measuredClaims[u.pod], u.claim)
		}
	}
	return err
}

// writesClaim reports whether a pod can write to a claim. A VM needs no mount for that.
func writesClaim(p Pod, name string, claim translate.Claim) bool {
	stored := claimvolume.Of(claim.Volume, claim.AccessModes...)
	var mounts []corev1.VolumeMount
	for _, c := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		mounts = append(mounts, c.VolumeMounts...)
	}
	for _, c := range p.Spec.EphemeralContainers {
		mounts = append(mounts, c.VolumeMounts...)
	}
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		if translate.ClaimName(p.Pod, &v) != name || stored.ReadOnlyFor(&v) {
			return false
		}
		return p.VM ||
			slices.ContainsFunc(mounts, func(m corev1.VolumeMount) bool { return m.Name == v.Name && !m.ReadOnly })
	})
}
