package pods

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/stats"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The other parts of nomad-kubelet read the state of pods here.

// Find returns a pod of a node with its latest status. The returned allocation is nil until Nomad places the pod.
func (c *Controller) Find(node, namespace, name string) (*corev1.Pod, *api.Allocation, error) {
	var x any
	if inf := c.pods.informerOf[node]; inf != nil {
		x, _, _ = inf.GetStore().GetByKey(namespace + "/" + name) // a cache does not fail
	}
	cached, ok := x.(*corev1.Pod)
	if !ok || cached.Spec.NodeName != node {
		return nil, nil, fmt.Errorf("pod %s/%s is not on node %s", namespace, name, node)
	}
	pod := *cached
	pod.Status = *cmp.Or(c.status.Latest(pod.UID), &pod.Status)
	entry, _ := c.jobs.Get(pod.UID)
	return &pod, pass.PodAlloc(&pod, entry), nil
}

// LogClient returns the ID of the client that keeps the logs of a pod, or "" if none is known.
func (c *Controller) LogClient(ctx context.Context, pod *corev1.Pod) string {
	return c.logs.Client(ctx, pod)
}

// Pods returns the pods of a node.
func (c *Controller) Pods(node string) []*corev1.Pod { return c.pods.on(node) }

// PodsSynced reports whether the pods of all nodes have been listed.
func (c *Controller) PodsSynced() bool {
	return !slices.ContainsFunc(c.pods.informers, func(inf cache.SharedIndexInformer) bool { return !inf.HasSynced() })
}

// MayHavePods reports whether a node has pods, or whether that is not known yet.
func (c *Controller) MayHavePods(node string) bool {
	inf := c.pods.informerOf[node]
	return !inf.HasSynced() || len(inf.GetStore().ListKeys()) > 0
}

// Run is a running container.
type Run struct {
	Container string
	// Alloc is the container's allocation. Each ephemeral container has its own.
	Alloc     *api.Allocation
	StartedAt time.Time
}

// Runs returns the running containers of a pod, including ephemeral ones.
func (c *Controller) Runs(pod *corev1.Pod) []Run {
	entry, registered := c.jobs.Get(pod.UID)
	return runningContainers(c.observer.observe(pod, entry, registered))
}

func runningContainers(p *pass.Pass) (out []Run) {
	for _, k := range p.Containers {
		if k.State == podview.Running && !k.Run.Unconfirmed && !k.Alloc.ClientTerminalStatus() {
			out = append(out, Run{k.Spec.Name, k.Alloc, k.Run.Started})
		}
	}
	return out
}

// Claims returns the bound claims of a pod, for their metrics.
func (c *Controller) Claims(pod *corev1.Pod) (all []stats.Claim) {
	bound := c.objects.Claims(pod)
	for _, v := range pod.Spec.Volumes {
		name := translate.ClaimName(pod, &v)
		if volume := bound[name].Volume; volume != nil {
			all = append(all, stats.Claim{
				Name: name, Volume: v.Name, Size: volume.Capacity.Storage().Value(), Dirs: c.pods.claimDirs(pod, volume),
			})
		}
	}
	return all
}

// FollowsNomad reports whether the cache of jobs and allocations is currently up to date.
func (c *Controller) FollowsNomad() bool { return c.jobs.Err() == nil }

// Collect reports the gauges of pods.
func (c *Controller) Collect(s metrics.Scrape) {
	listed, backlog := c.Progress()
	s.SetBool(metrics.Synced, listed)
	s.Set(metrics.Backlog, float64(backlog))
	s.SetBool(metrics.OrphanGuard, c.cleaner.Guarding())

	byVirtualNode := map[string][]*corev1.Pod{}
	for node := range c.pods.nodes {
		name := c.pods.virtualNode(node)
		byVirtualNode[name] = append(byVirtualNode[name], c.Pods(node)...)
	}
	for node, pods := range byVirtualNode {
		phases, unplaced := map[corev1.PodPhase]float64{}, map[string]float64{}
		for _, pod := range pods {
			phases[pod.Status.Phase]++
			if pod.Status.Phase != corev1.PodPending {
				continue
			}
			if entry, _ := c.jobs.Get(pod.UID); entry.Unplaced != "" {
				unplaced[translate.UnplacedKind(entry.Unplaced)]++
			}
		}
		for _, phase := range []corev1.PodPhase{corev1.PodPending, corev1.PodRunning, corev1.PodSucceeded, corev1.PodFailed} {
			s.Set(metrics.Pods, phases[phase], node, string(phase))
		}
		for _, kind := range translate.UnplacedKinds {
			s.Set(metrics.PodsUnplaced, unplaced[kind], node, kind)
		}
	}
}

// Progress reports whether the controller has listed all pods and jobs, and so serves new pods. backlog is the number
// of older pods that it has not checked since. It includes those whose agent has not connected.
func (c *Controller) Progress() (listed bool, backlog int) {
	listed = c.synced.Load()
	c.queue.backlog.mu.Lock()
	defer c.queue.backlog.mu.Unlock()
	return listed, len(c.queue.backlog.pods)
}
