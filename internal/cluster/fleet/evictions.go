package fleet

import (
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The defaults of Kubernetes' node controller (pkg/controller/nodelifecycle). A datacenter counts as a zone.
const (
	// evictionInterval is the time between the evictions of two clients in one zone.
	evictionInterval = 10 * time.Second
	// A zone is unhealthy if it has lost more than fewClients, and at least unhealthyShare of its clients.
	fewClients     = 2
	unhealthyShare = 0.55
	// In an unhealthy zone, evictions stop. If the zone has more than largeZone clients, they only slow down.
	largeZone            = 50
	slowEvictionInterval = 100 * time.Second
)

// zone is a datacenter of a virtual node.
type zone struct{ node, datacenter string }

// Toleration returns how long a pod stays on an unreachable client. As in Kubernetes' taint eviction controller, the
// first matching toleration counts.
func Toleration(pod *corev1.Pod) (limit time.Duration, forever bool) {
	const longest = 100 * 365 * 24 * 3600 // seconds; prevents an overflow
	for _, t := range pod.Spec.Tolerations {
		if t.Effect != "" && t.Effect != corev1.TaintEffectNoExecute || t.Key != "" && t.Key != corev1.TaintNodeUnreachable ||
			t.Operator != corev1.TolerationOpExists && t.Value != "" {
			continue
		}
		if t.TolerationSeconds == nil {
			return 0, true
		}
		return time.Duration(min(max(*t.TolerationSeconds, 0), longest)) * time.Second, false
	}
	return 0, false
}

// MayEvict reports whether the pods of an unreachable client may be evicted now. If not, ask again after wait. paused
// is true if so many clients are lost that the cause is probably the network or Nomad, and not the clients.
func (f *Fleet) MayEvict(lost nomadclients.ClientInfo, n *translate.NodeProfile) (wait time.Duration, paused bool) {
	// Clients that are down have no pods that Nomad waits for. Most of them were shut down on purpose.
	ready, readyInZone, lostInZone := 0, 0, 0
	for _, c := range f.members(n) {
		inZone := c.Datacenter == lost.Datacenter
		switch {
		case c.Status == api.NodeStatusReady && inZone:
			ready, readyInZone = ready+1, readyInZone+1
		case c.Status == api.NodeStatusReady:
			ready++
		case inZone && (c.Status == api.NodeStatusDisconnected || c.ID == lost.ID):
			lostInZone++
		}
	}
	if healthy, _, _ := f.clients.Healthy(); !healthy || ready == 0 {
		return evictionInterval, true
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	if since, ok := f.evicting[lost.ID]; ok && since.Equal(lost.StatusSince) {
		return 0, false
	}
	// If a whole zone is lost while others work, its pods move at the usual rate.
	interval, size := evictionInterval, readyInZone+lostInZone
	if readyInZone > 0 && lostInZone > fewClients && float64(lostInZone) >= unhealthyShare*float64(size) {
		if size <= largeZone {
			return evictionInterval, true
		}
		interval = slowEvictionInterval
	}
	z, now := zone{n.Name, lost.Datacenter}, f.clock.Now()
	if wait := f.lastEviction[z].Add(interval).Sub(now); wait > 0 {
		return wait, false
	}
	f.evicting[lost.ID], f.lastEviction[z] = lost.StatusSince, now
	return 0, false
}
