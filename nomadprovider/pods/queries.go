package pods

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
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
