package node

import (
	"cmp"
	"fmt"
	"runtime"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// ConditionNomadReachable is the Node condition that reports whether Nomad is
// reachable. Unlike Ready, it changes without a delay.
const ConditionNomadReachable corev1.NodeConditionType = translate.Domain + "/NomadReachable"

// statusInput has the inputs of a Node's status.
type statusInput struct {
	now         time.Time
	name        string
	nodeIP      string
	addressType corev1.NodeAddressType
	port        int32
	version     string
	pool        string
	sum         poolSummary
	ready       readyCondition
	reachable   bool
	unreachable string // the reason, if Nomad is not reachable
	previous    []corev1.NodeCondition
	network     translate.NetworkMode
}

// nodeStatus builds the status of the Node. The result must be complete, because Virtual Kubelet replaces the whole
// previous status with it.
func nodeStatus(in statusInput) corev1.NodeStatus {
	s := corev1.NodeStatus{
		Capacity:    in.sum.capacity.DeepCopy(),
		Allocatable: in.sum.allocatable.DeepCopy(),
		Addresses: []corev1.NodeAddress{
			{Type: corev1.NodeInternalIP, Address: in.nodeIP},
			{Type: corev1.NodeHostName, Address: in.name},
		},
		DaemonEndpoints: corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: in.port}},
		NodeInfo:        nodeInfo(in),
		Features:        &corev1.NodeFeatures{SupplementalGroupsPolicy: new(true)},
	}
	if in.addressType == corev1.NodeHostName {
		s.Addresses = []corev1.NodeAddress{{Type: corev1.NodeHostName, Address: in.nodeIP}}
	}
	// Our version is at most the API server's. An older one would drop the field, and warn of it.
	if v, err := version.ParseGeneric(in.version); err == nil && v.AtLeast(version.MajorMinor(1, 36)) {
		s.DeclaredFeatures = []string{"InPlacePodVerticalScalingInitContainers"}
	}
	s.Conditions = conditions(in)
	return s
}

func nodeInfo(in statusInput) corev1.NodeSystemInfo {
	c := in.sum.sample
	return corev1.NodeSystemInfo{
		MachineID: in.name, SystemUUID: in.name, BootID: in.name,
		KernelVersion: cmp.Or(c.Kernel, "unknown"),
		OSImage: fmt.Sprintf("Nomad node pool %s (%d clients, %s)",
			in.pool, in.sum.members, cmp.Or(c.OSImage, "unknown")),
		ContainerRuntimeVersion: "nomad://" + cmp.Or(c.NomadVersion, "unknown"),
		KubeletVersion:          in.version,
		OperatingSystem:         cmp.Or(c.OS, "linux"),
		Architecture:            cmp.Or(in.sum.arch, runtime.GOARCH),
	}
}

// conditions returns the conditions that a kubelet sets, and NomadReachable. A pool has no pressure, because Nomad
// places pods only where enough memory and disk are free.
func conditions(in statusInput) []corev1.NodeCondition {
	cond := func(t corev1.NodeConditionType, ok bool, reason, message string) corev1.NodeCondition {
		return newCondition(in.previous, in.now, t, ok, reason, message)
	}
	ready := cond(corev1.NodeReady, in.ready.ready, in.ready.reason, in.ready.message)
	if in.ready.unknown {
		ready.Status = corev1.ConditionUnknown
		ready.LastTransitionTime = transition(in.previous, ready.Type, ready.Status, in.now)
	}
	reach, reachMessage := ReasonNomadReachable, "Nomad answers and has a leader"
	if !in.reachable {
		reach, reachMessage = ReasonNomadUnreachable, in.unreachable
	}
	return []corev1.NodeCondition{
		ready,
		cond(corev1.NodeMemoryPressure, false, "KubeletHasSufficientMemory", "Nomad places pods only where memory is free"),
		cond(corev1.NodeDiskPressure, false, "KubeletHasNoDiskPressure", "Nomad places pods only where disk is free"),
		cond(corev1.NodePIDPressure, false, "KubeletHasSufficientPID", "Nomad clients do not report PID pressure"),
		cond(corev1.NodeNetworkUnavailable, false, "NomadNetwork", "pods use Nomad's network mode "+string(in.network)),
		cond(ConditionNomadReachable, in.reachable, reach, reachMessage),
	}
}

func newCondition(
	previous []corev1.NodeCondition, now time.Time, t corev1.NodeConditionType, ok bool, reason, message string,
) corev1.NodeCondition {
	status := corev1.ConditionFalse
	if ok {
		status = corev1.ConditionTrue
	}
	return corev1.NodeCondition{
		Type: t, Status: status, Reason: reason, Message: message,
		LastHeartbeatTime: metav1.NewTime(now), LastTransitionTime: transition(previous, t, status, now),
	}
}

// transition returns the time when the condition's status last changed.
func transition(
	previous []corev1.NodeCondition, t corev1.NodeConditionType, status corev1.ConditionStatus, now time.Time,
) metav1.Time {
	for _, p := range previous {
		if p.Type == t && p.Status == status && !p.LastTransitionTime.IsZero() {
			return p.LastTransitionTime
		}
	}
	return metav1.NewTime(now)
}
