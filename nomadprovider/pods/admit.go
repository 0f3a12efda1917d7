package pods

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/status"
)

// Like the kubelet (pkg/kubelet/lifecycle/predicate.go), this package rejects a pod whose host port is in use. The
// check is needed because a pod that sets spec.nodeName bypasses kube-scheduler. Nomad's own check is not enough: on a
// client with two addresses, Nomad can assign the same port twice (nomad/structs/network.go, AssignPorts).
//
// A lack of other resources, such as memory, is for Nomad to find; see room.go.

const (
	// byHostPort is the name of the informer index that finds pods by host port.
	byHostPort = "hostPort"

	// messagePorts is the message with which the kubelet rejects a pod whose host port is in use.
	messagePorts = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports"
)

// hostPorts returns the keys of a pod in the index byHostPort.
func hostPorts(pod *corev1.Pod) (keys []string) {
	for _, port := range podfit.HostPorts(pod) {
		keys = append(keys, port.String())
	}
	return keys
}

// portsTaken reports whether another pod on the node uses one of this pod's host ports. The other pod counts only if it
// was created earlier or already has a job.
func (sr *starter) portsTaken(pod *corev1.Pod) bool {
	for _, port := range hostPorts(pod) {
		others, _ := sr.pods.informerOf[pod.Spec.NodeName].GetIndexer().ByIndex(byHostPort, port) // the index exists
		for _, o := range others {
			other := o.(*corev1.Pod)
			if other.UID == pod.UID || other.Spec.NodeName != pod.Spec.NodeName || finished(other) {
				continue
			}
			reason := status.Rejection(&other.Status)
			mayStart := reason == "" || reason == pass.ReasonNodePorts
			if _, registered := sr.jobs.Get(other.UID); registered || mayStart && createdBefore(other, pod) {
				return true
			}
		}
	}
	return false
}

func createdBefore(a, b *corev1.Pod) bool {
	if !a.CreationTimestamp.Equal(&b.CreationTimestamp) {
		return a.CreationTimestamp.Before(&b.CreationTimestamp)
	}
	return a.UID < b.UID
}
