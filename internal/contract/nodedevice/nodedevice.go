// Package nodedevice keeps other programs on a Kubernetes node from taking the overlay device or its address for the
// node's own, and finds those that have.
package nodedevice

import (
	"fmt"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// The names of the overlay device.
const (
	// Plain is the name on Nomad clients, and on the nodes of a pod network whose settings have no nodeDevice.
	Plain = "nb0"
	// Skipped is the name on the nodes of a new pod network. Calico and Cilium skip devices that begin with "cni".
	Skipped = "cninb0"
)

// calicoAddress is the annotation in which calico-node has the address that it has chosen, with its prefix length.
const calicoAddress = "projectcalico.org/IPv4Address"

// TakenByCalico returns the nodes whose Calico uses an overlay address.
func TakenByCalico(nodes []corev1.Node, hosts netip.Prefix) (taken []string) {
	for _, n := range nodes {
		text, _, _ := strings.Cut(n.Annotations[calicoAddress], "/")
		if a, _ := netip.ParseAddr(text); hosts.Contains(a) {
			taken = append(taken, n.Name+" ("+text+")")
		}
	}
	return taken
}

// TakenByKubelet returns the nodes whose kubelet reports an overlay address.
func TakenByKubelet(nodes []corev1.Node, hosts netip.Prefix) (taken []string) {
	for _, n := range nodes {
		for _, address := range n.Status.Addresses {
			if a, _ := netip.ParseAddr(address.Address); hosts.Contains(a) {
				taken = append(taken, n.Name+" ("+address.Address+")")
				break
			}
		}
	}
	return taken
}

// Check fails if Calico or a kubelet has taken an address of hosts, the range of the overlay addresses.
func Check(where string, nodes []corev1.Node, hosts netip.Prefix) (checks []report.Check) {
	const what = "addresses of the nodes"
	if taken := TakenByCalico(nodes, hosts); len(taken) > 0 {
		checks = append(checks, report.Check{
			Where: where, What: what, Result: report.Fail, Found: "Calico uses the overlay address of " + List(taken),
			Breaks: "regular pods on different nodes are cut off after each reboot, and whenever a node lacks netbridge",
			Remedy: "set podNetwork.fabric.nodeDevice: " + Skipped + " in values.yaml, " +
				"and run nomad-kubelet nomad-setup --apply\n" +
				"that needs the current netbridge, and no podNetwork.agent.device (docs/network/topology.md#the-overlay-device)",
			SideEffect: "regular pods on different nodes are cut off from each other once, for up to two minutes",
		})
	}
	if taken := TakenByKubelet(nodes, hosts); len(taken) > 0 {
		checks = append(checks, report.Check{
			Where: where, What: what, Result: report.Fail, Found: "the kubelet uses the overlay address of " + List(taken),
			Breaks: "logs, exec and the cluster's own network depend on netbridge",
			Remedy: "set the kubelet's --node-ip to the machine's own address; on Talos, apply the patch of " +
				"docs/install/platforms.md#talos",
			SideEffect: "the kubelet restarts, and the node's pods can be cut off until the CNI has the new address",
		})
	}
	if len(checks) > 0 {
		return checks
	}
	return []report.Check{{Where: where, What: what, Result: report.OK, Found: "none is in " + hosts.String()}}
}

// List names the first few nodes.
func List(nodes []string) string {
	const most = 5
	if len(nodes) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(nodes[:most], ", "), len(nodes)-most)
	}
	return strings.Join(nodes, ", ")
}
