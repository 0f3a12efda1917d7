package pods

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The observer finds the clients of a pod that has lost its allocation; see ender_lost.go.

// allocationsOf returns the allocation in a pod's status for each of its containers, by the agent's name for that.
func allocationsOf(pod *corev1.Pod) map[string]string {
	all := map[string]string{}
	add := func(allocation, container string) {
		all[agentapi.ContainerName(allocation, translate.TaskName(container))] = allocation
	}
	for _, ct := range pass.ContainersOf(pod) {
		add(translate.AllocID(&pod.Status), ct.Name)
	}
	for _, s := range pod.Status.EphemeralContainerStatuses {
		add(translate.ContainerAlloc(s.ContainerID), s.Name)
	}
	return all
}

// runsOfLost returns the records that the agent of a client has of the containers in a pod's status.
func (ob *observer) runsOfLost(pod *corev1.Pod, client string) map[string]agentapi.Run {
	runs, _ := ob.agents.Runs(client, slices.Collect(maps.Keys(allocationsOf(pod))))
	return runs
}

// clientsOfLost returns the IDs of the clients that may have the containers of a pod without a job. Unless an agent has
// reported them, only the name and the address of their client are known. Neither is unique, and users can change the
// name, so both must match.
func (ob *observer) clientsOfLost(pod *corev1.Pod) (ids []string) {
	name := pod.Annotations[translate.AnnotationClient]
	for _, client := range ob.fleet.Clients() {
		if len(ob.runsOfLost(pod, client.ID)) > 0 {
			ids = []string{client.ID}
			break
		}
		if client.HostIP == pod.Status.HostIP && client.Name == cmp.Or(name, client.Name) {
			ids = append(ids, client.ID)
		}
	}
	if h, _ := ob.ledger.Get(pod.UID); h.Client != "" && !slices.Contains(ids, h.Client) {
		if _, gone := ob.fleet.Client(h.Client); !gone {
			ids = append(ids, h.Client)
		}
	}
	if len(ids) == 0 { // they may have been purged
		return ob.lostClients.Get(pod.UID)
	}
	ob.lostClients.Swap(pod.UID, ids)
	return ids
}

// lostPods is [podclaims.Existing.Lost]. Of several clients, it names one whose agent has not answered.
func (ob *observer) lostPods() map[*corev1.Pod]string {
	lost := map[*corev1.Pod]string{}
	for node := range ob.pods.nodes {
		for _, pod := range ob.pods.on(node) {
			if entry, _ := ob.jobs.Get(pod.UID); !pass.LostAllocation(pod, entry) {
				continue
			}
			lost[pod] = ""
			for _, client := range ob.clientsOfLost(pod) {
				if lost[pod] == "" || !ob.fleet.AgentConnected(client) {
					lost[pod] = client
				}
			}
		}
	}
	return lost
}
