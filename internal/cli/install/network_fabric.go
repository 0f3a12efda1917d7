package install

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/platform"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nodedevice"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// allNamesMeta, in the metadata of the Nomad namespace, marks a pod network for which dns.allNames is the default. That
// of an earlier release lacks it, so its answers stay the same even after a loss of the settings.
const allNamesMeta = "dns_all_names"

// planFabric adds a step to p that writes the pod network's settings to Consul. The values file has the highest
// priority, then the current settings in Consul, then the values detected in Kubernetes.
func (n *network) planFabric(ctx context.Context, p *Plan) error {
	s, err := n.registry.Settings(ctx)
	switch {
	case err == nil && !n.installed && !n.inKubernetes():
		return errors.New("this Consul has a pod network that nomad-setup has not created: use another Consul")
	case err != nil && !errors.Is(err, registry.ErrNoSettings):
		return err
	}
	before := s
	old, _ := yaml.Marshal(s) // settings and values always marshal
	if errors.Is(err, registry.ErrNoSettings) {
		s.DNS.AllNames = !n.installed || n.namespace.Meta[allNamesMeta] != ""
	}
	if n.installed {
		s.NodeDevice = cmp.Or(s.NodeDevice, n.namespace.Meta[nodeDeviceMeta])
	} else if errors.Is(err, registry.ErrNoSettings) {
		s.NodeDevice = nodedevice.Skipped
	}
	if !n.installed && s.DNS.AllNames {
		n.namespace.Meta[allNamesMeta] = "true"
	}
	overrides, _ := yaml.Marshal(n.values.Fabric)
	nodes, err := n.regularNodes(ctx)
	if err != nil {
		return err
	}
	pods, err := n.regularPods(ctx, nodes)
	if err != nil {
		return err
	}
	// Ignore these values in Consul: the chart and the jobs depend only on the values file, and all must agree.
	s.NodeTokens, s.Relay, s.MTU = false, fabric.Relay{}, 0
	n.detect(ctx, &s)
	detectRanges(&s, nodes, pods, n.cniPools(ctx, s, nodes, pods))
	if err = config.Decode(overrides, &s); err == nil {
		err = completeSettings(&s, nodes)
	}
	if err == nil {
		err = cmp.Or(s.Validate(), n.checkNodeAddresses(nodes, s.HostCIDR), checkRanges(s, nodes, pods),
			n.checkSettings(ctx, s, nodes))
	}
	if err == nil && n.inKubernetes() {
		err = netstore.CheckQuota(s)
	}
	if err != nil {
		return fmt.Errorf("podNetwork.fabric: %w", err)
	}
	if err := n.checkFixedSettings(ctx, before, s); err != nil {
		return err
	}
	n.planNodeDevice(ctx, p, s.NodeDevice)
	if now, _ := yaml.Marshal(s); !bytes.Equal(old, now) {
		store := "Consul"
		if n.inKubernetes() {
			store = "ConfigMap " + netstore.Namespace + "/config"
		}
		p.add("write the settings of the pod network to "+store, string(now),
			func() error { return n.registry.SetSettings(ctx, s) })
	}
	return nil
}

// regularNodes returns the nodes that run netbridge's DaemonSet.
func (n *network) regularNodes(ctx context.Context) ([]corev1.Node, error) {
	const selector = "type!=virtual-kubelet,kubernetes.io/os=linux,eks.amazonaws.com/compute-type!=fargate"
	list, err := n.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: selector})
	return list.Items, err
}

// completeSettings sets the defaults, and derives the relay's ID and endpoint from its Node.
func completeSettings(s *fabric.Settings, nodes []corev1.Node) error {
	if s.Relay == (fabric.Relay{}) {
		s.Complete()
		return nil
	}
	s.Backend = cmp.Or(s.Backend, fabric.BackendWireGuard)
	s.Complete()
	i := slices.IndexFunc(nodes, func(node corev1.Node) bool { return node.Name == s.Relay.Node })
	if i < 0 {
		return fmt.Errorf("relay.node: %q is not a regular Linux node: set it to one that the Nomad clients can reach",
			s.Relay.Node)
	}
	s.Relay.ID = fabric.ID(fabric.KindK8s + "/" + nodes[i].UID)
	address := cmp.Or(nodeAddress(nodes[i], corev1.NodeExternalIP), nodeAddress(nodes[i], corev1.NodeInternalIP))
	s.Relay.Endpoint = cmp.Or(s.Relay.Endpoint, netip.AddrPortFrom(address, uint16(s.Port)))
	return nil
}

// nodeAddress returns the node's first IPv4 address of a type, or the zero value.
func nodeAddress(node corev1.Node, kind corev1.NodeAddressType) netip.Addr {
	for _, a := range node.Status.Addresses {
		if address, _ := netip.ParseAddr(a.Address); a.Type == kind && address.Is4() {
			return address
		}
	}
	return netip.Addr{}
}

// detect fills in the Service range and the DNS server from Kubernetes.
func (n *network) detect(ctx context.Context, s *fabric.Settings) {
	if found, err := n.kube.NetworkingV1().ServiceCIDRs().Get(ctx, "kubernetes", metav1.GetOptions{}); err == nil {
		s.ServiceCIDR = cmp.Or(s.ServiceCIDR, firstIPv4(found.Spec.CIDRs))
	}
	dns, _ := platform.ClusterDNS(ctx, n.kube) // checkSettings reports a missing server
	if server, err := netip.ParseAddr(dns); err == nil && len(s.DNS.Servers) == 0 {
		s.DNS.Servers = []netip.Addr{server}
	}
}

func firstIPv4(ranges []string) netip.Prefix {
	for _, text := range ranges {
		if p, err := netip.ParsePrefix(text); err == nil && p.Addr().Is4() {
			return p
		}
	}
	return netip.Prefix{}
}

// checkSettings validates the pod network's settings. It returns an error in these cases:
//   - The settings have no DNS servers.
//   - A range of the pod network other than podSubnets contains the address of a machine.
func (n *network) checkSettings(ctx context.Context, s fabric.Settings, nodes []corev1.Node) error {
	if len(s.DNS.Servers) == 0 {
		return errors.New("dns.servers: the Service of the cluster's DNS was not found: set its address")
	}
	machines, err := n.readSite(ctx)
	if err == nil {
		var warnings []string
		warnings, err = machines.check(s, nodes)
		n.Warnings = append(n.Warnings, warnings...)
	}
	return err
}
