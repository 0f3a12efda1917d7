package install

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	netutils "k8s.io/utils/net"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
)

const withoutNetwork = "To install without the pod network, leave podNetwork out of the values"

// checkSupport refuses a new pod network that cannot work. An installed one gets a warning, so that it can be upgraded.
func (n *network) checkSupport(ctx context.Context, nodes []config.VirtualNode) error {
	family, familyErr := n.familyProblem(ctx)
	kernel, kernelErr := n.kernelProblem(ctx, nodes)
	if err := errors.Join(familyErr, kernelErr); err != nil {
		return err
	}
	problems := slices.DeleteFunc([]string{family, kernel}, func(p string) bool { return p == "" })
	if len(problems) > 0 && !n.installed {
		return fmt.Errorf("podNetwork: nothing was changed:\n%s\n%s", strings.Join(problems, "\n"), withoutNetwork)
	}
	n.Warnings = append(n.Warnings, problems...)
	return nil
}

// familyProblem describes a cluster whose first IP family is IPv6. The Service kubernetes always has only that family.
func (n *network) familyProblem(ctx context.Context) (string, error) {
	service, err := n.kube.CoreV1().Services(metav1.NamespaceDefault).Get(ctx, "kubernetes", metav1.GetOptions{})
	if found, err := exists(err); !found || !netutils.IsIPv6String(service.Spec.ClusterIP) {
		return "", err
	}
	return "The pod network is IPv4 only, and this cluster's first IP family is IPv6: the Service kubernetes has " +
		service.Spec.ClusterIP + ". Pods on Nomad cannot reach such Services. Use a cluster whose " +
		"--service-cluster-ip-range begins with an IPv4 range.", nil
}

// kernelProblem describes the clients in the pod network whose kernel is too old for kube-proxy.
func (n *network) kernelProblem(ctx context.Context, nodes []config.VirtualNode) (string, error) {
	clients, _, err := n.Nomad.Nodes().List(query(ctx, ""))
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(clients, hasRuntime) { // the others are left out, and client-setup warns there
		clients = slices.DeleteFunc(clients, func(c *api.NodeListStub) bool { return !hasRuntime(c) })
	}
	old := make([]string, len(clients))
	var requests errgroup.Group
	requests.SetLimit(8)
	for i, c := range clients {
		if c.Status == api.NodeStatusDown || !slices.ContainsFunc(nodes, func(vn config.VirtualNode) bool {
			return !slices.Contains(n.excluded, vn.Name) &&
				nomadclients.InPool(c.NodePool, c.Datacenter, vn.NodePool, vn.Datacenters)
		}) {
			continue
		}
		requests.Go(func() error {
			client, _, err := n.Nomad.Nodes().Info(c.ID, query(ctx, "")) // the list lacks the attributes
			if found, err := exists(err); !found || client.Attributes["kernel.name"] != "linux" {
				return err
			}
			if release := client.Attributes["kernel.version"]; hostcheck.TooOldForKubeProxy(release) {
				old[i] = c.Name + " has " + release
			}
			return nil
		})
	}
	err = requests.Wait()
	if old = slices.DeleteFunc(old, func(text string) bool { return text == "" }); len(old) == 0 {
		return "", err
	}
	slices.Sort(old)
	return "kube-proxy needs Linux " + hostcheck.KubeProxyKernel + " or later on the Nomad clients: " +
		strings.Join(old, ", ") + ". Upgrade their kernels, or put the other clients into a node pool, and set " +
		"config.virtualNodes[].nodePool.", err
}
