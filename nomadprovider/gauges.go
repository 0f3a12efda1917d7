package nomadprovider

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods"
)

// leaderGauges reports the gauges that only the leader knows.
type leaderGauges struct {
	nodes   []*virtualNode
	clients *nomadclients.Clients
	agents  *agents.Agents
	pods    *pods.Controller
}

func (g leaderGauges) collect(s metrics.Scrape) {
	healthy, _, _ := g.clients.Healthy()
	s.SetBool(metrics.NomadUp, healthy && g.pods.FollowsNomad())
	g.pods.Collect(s)
	for _, v := range g.nodes {
		g.collectAgents(s, v.pool)
		g.collectResources(s, v)
	}
}

func (g leaderGauges) collectAgents(s metrics.Scrape, n *node.Node) {
	states := map[string]float64{"connected": 0, "disconnected": 0, "missing": 0, "down": 0}
	var pressured, direct float64
	for _, c := range g.clients.List() {
		if n.InCapacity(c) && g.pods.Fleet.HasDiskPressure(c.ID) {
			pressured++
		}
		if n.InPool(c) && g.agents.IsDirect(c.ID) {
			direct++
		}
		switch {
		case n.InPool(c) && c.Status == "disconnected": // Nomad keeps this client's pods, unlike for "down"
			states["down"]++
		case !n.InCapacity(c):
		case g.agents.IsConnected(c.ID):
			states["connected"]++
		case c.Agent != "":
			states["disconnected"]++
		default:
			states["missing"]++
		}
	}
	s.Set(metrics.DirectAgents, direct, n.Name())
	s.Set(metrics.DiskPressure, pressured, n.Name())
	for state, count := range states {
		s.Set(metrics.Agents, count, n.Name(), state)
	}
}

func (g leaderGauges) collectResources(s metrics.Scrape, v *virtualNode) {
	n := v.pool
	var all []*corev1.Pod
	for _, each := range v.views {
		all = append(all, g.pods.Pods(each.name)...)
	}
	requested, buffer := map[corev1.ResourceName]float64{}, corev1.ResourceList{}
	for _, pod := range all {
		if pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
			continue
		}
		requested[corev1.ResourcePods]++
		for name, q := range resource.PodRequests(pod, resource.PodResourcesOptions{Reuse: buffer}) {
			requested[name] += q.AsApproximateFloat64()
		}
	}
	allocatable := n.Allocatable()
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourcePods} {
		q := allocatable[name]
		s.Set(metrics.Allocatable, q.AsApproximateFloat64(), n.Name(), string(name))
		s.Set(metrics.Requested, requested[name], n.Name(), string(name))
	}
}
