package install

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/daemonsets"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
)

// note is a part of the plan that is no step.
type note struct {
	title string
	lines []string
	// needsAction is false for a note that only informs.
	needsAction bool
}

func (n note) write(w io.Writer) {
	if len(n.lines) == 0 {
		return
	}
	printable.Fprintf(w, "%s\n", n.title)
	for _, line := range n.lines {
		printable.Fprintf(w, "    %s\n", line)
	}
	fmt.Fprintln(w)
}

// notes returns what the user should know before the plan is applied. An unchanged installation has none.
func (in *installation) notes(ctx context.Context) ([]note, error) {
	for _, vn := range in.goal.VirtualNodes {
		if n := len(clientsOf(vn, in.clients)); vn.NodePerClient && n > vn.MaxClients {
			in.Warnings = append(in.Warnings, fmt.Sprintf("Only %d of the %d clients of virtual node %s get a Node. "+
				"Set its maxClients to %d, or give it a smaller pool.", vn.MaxClients, n, vn.Name, maxClients(vn, in.clients)))
		}
	}
	if len(in.plan) == 0 {
		return nil, nil
	}
	network, err := in.networkNote(ctx)
	if err != nil {
		return nil, err
	}
	sets, err := in.daemonSetNote(ctx)
	return []note{sets, in.portsNote(), network, in.nodesNote()}, err
}

// leaveOut says how a feature of a new installation is left out.
func (in *installation) leaveOut(flag, key string) string {
	if in.values.isNew {
		return "To leave it out, add " + flag + "."
	}
	return "To leave it out, remove " + key + " from " + in.Values + "."
}

func (in *installation) networkNote(ctx context.Context) (note, error) {
	n := note{title: "The pod network"}
	_, _, err := in.Nomad.Namespaces().Info(netbridge, query(ctx, ""))
	installed, err := exists(err)
	if err != nil {
		return n, err
	}
	switch network := in.values.podNetwork; {
	case !network.On() && in.goal.Site != "":
		n.lines = []string{"Only the release without a site can have it. Pods of this site lack Services and DNS."}
	case !network.On():
		n.lines = []string{"It is off, so pods on Nomad lack Services and DNS. podNetwork.enabled turns it on."}
	case !installed:
		if err := checkBlocks(in.fabricValues(), len(in.ownClients())); err != nil {
			return n, err
		}
		n.lines = []string{
			"It gives pods on Nomad Services, DNS and NetworkPolicies. It runs a privileged DaemonSet on all regular",
			"nodes, and netbridge and kube-proxy on the clients. They add devices, routes and firewall rules.",
			"Cannot be undone: you can remove it only together with nomad-kubelet. Its address ranges, its backend",
			"and its store cannot change. For clients behind NAT, set podNetwork.fabric.relay.node now.",
			in.leaveOut("--no-pod-network", "podNetwork"),
		}
		if network.ConsulAddress == "" {
			offer, err := in.consulOffer(ctx)
			n.lines = slices.Concat(n.lines, []string{"It keeps its records in Kubernetes."}, offer)
			return n, err
		}
	}
	return n, nil
}

// ownClients returns the clients of all virtual nodes.
func (in *installation) ownClients() []*api.NodeListStub {
	return slices.DeleteFunc(slices.Clone(in.clients), func(c *api.NodeListStub) bool {
		return !slices.ContainsFunc(in.goal.VirtualNodes, func(vn config.VirtualNode) bool {
			return len(clientsOf(vn, []*api.NodeListStub{c})) > 0
		})
	})
}

// consulOffer names the Consul that a client of the first virtual node uses, if it has one.
func (in *installation) consulOffer(ctx context.Context) ([]string, error) {
	for _, stub := range clientsOf(in.goal.VirtualNodes[0], in.clients) {
		client, _, err := in.Nomad.Nodes().Info(stub.ID, query(ctx, ""))
		if err != nil {
			return nil, err
		}
		if version := client.Attributes["consul.version"]; version != "" {
			how := "add --consul-address URL"
			if !in.values.isNew {
				how = "set podNetwork.consulAddress to a URL"
			}
			return []string{
				fmt.Sprintf("Client %s uses Consul %s in datacenter %s. The pod network can use it instead,",
					client.Name, version, client.Attributes["consul.datacenter"]),
				"and then also connects Consul's services with those of Kubernetes. For that, " + how + ".",
				"All machines and pods must reach the URL, for example http://" + net.JoinHostPort(stub.Address, "8500"),
			}, nil
		}
	}
	return nil, nil
}

func (in *installation) nodesNote() note {
	n, on := note{title: "A Node for each client"}, false
	for _, vn := range in.goal.VirtualNodes {
		switch {
		case in.running:
		case vn.NodePerClient:
			on = true
			n.lines = append(n.lines, fmt.Sprintf("Virtual node %s can have %d Nodes (maxClients), and needs %d now.",
				vn.Name, vn.MaxClients, len(clientsOf(vn, in.clients))))
		default:
			n.lines = append(n.lines, "It is off for virtual node "+vn.Name+", so replicas with required "+
				"anti-affinity stay Pending. nodePerClient turns it on.")
		}
	}
	if on {
		n.lines = append(n.lines,
			"Anti-affinity and spread then work as on regular nodes. nomad-kubelet can read all Nomad jobs, to count",
			"their resources. Turning it off later needs a drain. "+in.leaveOut("--no-node-per-client", "nodePerClient"))
	}
	return n
}

func (in *installation) portsNote() note {
	n := note{title: "Ports that must be open", needsAction: true}
	add := func(format string, args ...any) { n.lines = append(n.lines, fmt.Sprintf(format, args...)) }
	for _, port := range containerPorts(in.manifests) {
		switch last := int(port.ContainerPort) + len(in.goal.VirtualNodes) - 1; {
		case port.Name == "webhook":
			add("TCP %d, from the API server to the pods of nomad-kubelet, for the webhook", port.ContainerPort)
		case port.Name == "kubelet" && last > int(port.ContainerPort):
			add("TCP %d to %d, from the API server to the pods of nomad-kubelet, for logs and exec", port.ContainerPort, last)
		case port.Name == "kubelet":
			add("TCP %d, from the API server to the pods of nomad-kubelet, for logs and exec", last)
		}
	}
	add("%s, from the pods of nomad-kubelet", in.goal.Nomad.Address)
	network := in.values.podNetwork
	if !network.On() {
		return n
	}
	if s := in.fabricValues(); s.Relay.Node == "" {
		add("UDP %d, between all regular nodes and clients, for the pod network", s.Port)
	} else {
		add("UDP %d, from the clients to node %s, and between the machines of each site", s.Port, s.Relay.Node)
	}
	add("%s, from the clients", cmp.Or(network.APIServer, in.APIServer))
	if network.ConsulAddress != "" {
		add("%s, from all machines and pods", network.ConsulAddress)
	}
	return n
}

// fabricValues returns the settings of the pod network in the values file, with their defaults.
func (in *installation) fabricValues() (s fabric.Settings) {
	text, _ := yaml.Marshal(in.values.podNetwork.Fabric) // it was YAML before
	_ = config.Decode(text, &s)                          // the plan has checked it
	s.Complete()
	return s
}

// containerPorts returns the ports of nomad-kubelet in the manifests of the chart.
func containerPorts(manifests []byte) []corev1.ContainerPort {
	for document := range bytes.SplitSeq(manifests, []byte("\n---\n")) {
		var d appsv1.Deployment
		if yaml.Unmarshal(document, &d) == nil && d.Kind == "Deployment" && d.Name == Name {
			return d.Spec.Template.Spec.Containers[0].Ports
		}
	}
	return nil
}

func (in *installation) daemonSetNote(ctx context.Context) (note, error) {
	sets, err := in.kube.AppsV1().DaemonSets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return note{}, err
	}
	var nodes []corev1.Node
	for _, vn := range in.goal.VirtualNodes {
		node, err := in.expectedNode(ctx, vn)
		if err != nil {
			return note{}, err
		}
		nodes = append(nodes, node)
	}
	n := note{title: "DaemonSets that tolerate all taints", needsAction: true}
	for _, check := range daemonsets.Check("", sets.Items, nodes) {
		n.lines = append(append(n.lines, check.What+":"), strings.Split(check.Remedy, "\n")...)
	}
	if len(n.lines) > 0 {
		n.lines = append([]string{
			"Each gets a pod on each virtual node. If that pod needs its host, it stays Pending, and can keep each",
			"update from the regular nodes. These commands prevent that, and restart the DaemonSet's other pods.",
		}, n.lines...)
	}
	return n, nil
}

// expectedNode returns a Node with the labels of a virtual node. Its architecture is that of the first client.
func (in *installation) expectedNode(ctx context.Context, vn config.VirtualNode) (n corev1.Node, err error) {
	arch := "amd64"
	if clients := clientsOf(vn, in.clients); len(clients) > 0 {
		client, _, err := in.Nomad.Nodes().Info(clients[0].ID, query(ctx, ""))
		if err != nil {
			return n, err
		}
		arch = client.Attributes["cpu.arch"]
	}
	n.Labels = labels.Merge(labels.Set{corev1.LabelArchStable: arch}, podfit.Node{VirtualNode: &vn}.FixedLabels())
	return n, nil
}
