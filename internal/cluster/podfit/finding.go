package podfit

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// Rule is a way in which a valid pod does not work on a virtual node. Bursting uses the value in its metrics.
type Rule string

// The rules.
const (
	NodeLabels      Rule = "node_affinity"
	MissingTopology Rule = "topology_key"
	MissingRuntime  Rule = "runtime"
	FewReplicas     Rule = "anti_affinity"
	DefaultMemory   Rule = "default_memory"
	RequestedMemory Rule = "requested_memory"
	NoPodNetwork    Rule = "service"
	MissedTraffic   Rule = "traffic"
	CalledByServer  Rule = "api_server"
)

// Finding is what a rule says about a pod on a virtual node.
type Finding struct {
	Rule                Rule
	Field, Problem, Fix string
	// Blocks is true if the pod cannot get a Node until somebody changes the pod, the configuration or a Node.
	Blocks bool
	// Containers is the number of containers that a rule for memory has found.
	Containers int
}

// Message returns the problem and its fix.
func (f Finding) Message() string { return f.Problem + ": " + f.Fix }

func (f Finding) String() string { return f.Field + ": " + f.Message() }

// Node is a virtual node. Its methods are the rules that translate, the webhook, bursting and doctor share.
type Node struct {
	*config.VirtualNode
	// Registered returns the result of a list with [VirtualNodes]. It is nil without a cluster. The rules call it only
	// if the configuration leaves the answer open.
	Registered func() []corev1.Node
}

// VirtualNodes selects the Nodes of all virtual nodes, from the cache of the API server.
var VirtualNodes = metav1.ListOptions{LabelSelector: nodelabels.VirtualNode, ResourceVersion: "0"}

// Nodes returns the virtual nodes of a configuration.
func Nodes(c *config.Config, registered func() []corev1.Node) (nodes []Node) {
	for i := range c.VirtualNodes {
		nodes = append(nodes, Node{&c.VirtualNodes[i], registered})
	}
	return nodes
}

func (n Node) registered() (own []*corev1.Node) {
	if n.Registered == nil {
		return nil
	}
	all := n.Registered()
	for i := range all {
		if n.HasNode(all[i].Name) {
			own = append(own, &all[i])
		}
	}
	return own
}
