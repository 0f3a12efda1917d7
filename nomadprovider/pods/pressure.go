package pods

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/diskwatch"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// This file connects the controller to package diskwatch. A pod that it chooses ends like one that exceeds a limit; see
// disruption.go.

func (c *Controller) newDiskWatch(client string) *diskwatch.Watch {
	return &diskwatch.Watch{
		Client: client, Fleet: c.Fleet, Agents: c.agents, Disks: c.Disks, Clock: c.Clock, Log: c.Log, Recorder: c.Recorder,
		Nodes: func() []string { return c.pods.nodesOf(client) }, Pods: func() []diskwatch.Pod { return c.podsOn(client) },
		HasNode: func() bool {
			return slices.ContainsFunc(c.pods.inOrder, func(n Node) bool { return c.pods.represents(n, client) })
		},
		Free: c.jobs.FreeDisk, Relieved: c.RequeueWaiting,
		Evict: func(uid types.UID, message string) {
			c.marks.Update(uid, func(m *pass.Marks) { m.Shortage = message })
			c.queue.Add(uid)
		},
		Evicted: func(pod *corev1.Pod) bool {
			m := c.marks.Get(pod.UID)
			return pod.Status.Reason == pass.ReasonEvicted || m.Shortage != "" || m.Disruption.Reason == pass.ReasonEvicted
		},
	}
}

// podsOn returns the pods that have an allocation on a client.
func (c *Controller) podsOn(client string) (all []diskwatch.Pod) {
	for _, uid := range c.jobs.UIDs() {
		entry, registered := c.jobs.Get(uid)
		pod := c.pods.get(uid)
		if pod == nil {
			continue
		}
		if a := pass.PodAlloc(pod, entry); a != nil && a.NodeID == client {
			p := c.observer.observe(pod, entry, registered)
			all = append(all, diskwatch.Pod{
				Pod: p.Pod, Alloc: a, VM: p.Driver == translate.DriverQemu, Claims: c.objects.Claims(p.Pod),
				// The agent forgets a container when its allocation's directory is gone.
				HasFiles: len(pass.TaskRuns(a, p.Seen.Runs)) > 0,
				Dirs:     func(v *corev1.PersistentVolumeSpec) []string { return c.pods.claimDirs(pod, v) },
			})
		}
	}
	return all
}
