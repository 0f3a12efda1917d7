package install

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	consulapi "github.com/hashicorp/consul/api"
	"github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/clientegress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/controller"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const agentSet = "daemonset/netbridge-agent"

// planNetworkRemoval plans to remove what planNetwork has installed. The plan does not include the devices and
// firewall rules on Nomad clients: [Client.Remove] deletes those.
func (c *Clusters) planNetworkRemoval(ctx context.Context, p *Plan, cluster string, v *values, force bool) error {
	n, err := c.connectNetwork(ctx, v)
	if n == nil || !n.installed {
		return err
	}
	if err := n.checkUnused(ctx, cluster); err != nil {
		return err
	}
	set, err := c.kube.AppsV1().DaemonSets(c.kubectl.Namespace).Get(ctx, "netbridge-agent", metav1.GetOptions{})
	found, err := exists(err)
	if found {
		n.warnOfCalico(ctx)
		p.add("delete the devices and rules of the pod network from the Kubernetes nodes",
			"Nodes that are not Ready keep them until they restart.", func() error {
				err := n.cleanNodes(ctx, set)
				if err != nil && force {
					fmt.Fprintf(os.Stderr, "WARNING: some nodes keep the devices and rules until they restart: %v\n", err)
					return nil
				}
				return err
			})
	}
	err = cmp.Or(err, c.planDelete(ctx, p, agentSet, "deployment/netbridge-controller", "lease/netbridge-controller",
		"secret/netbridge-agent", "secret/netbridge-controller", "clusterrole/"+n.agentAccount().role))
	for _, job := range []string{netbridge, kubeProxy} {
		p.add("delete Nomad job "+job, "",
			func() error {
				return c.removeAgents(ctx, netbridge, job, netbridge, translate.PoliciesMeta, clientegress.Meta,
					netstore.AddressesMeta, string(readiness.Network), readiness.RelayedMeta, readiness.IDMeta,
					readiness.NamespacesPrefix+cluster)
			})
	}
	for _, name := range []string{netbridge, kubeProxyAccount.variable, policyAccount.variable} {
		p.add("delete Nomad Variable "+translate.VariablePath(name), "", func() error {
			return errorOf(c.Nomad.Variables().Delete(translate.VariablePath(name), write(ctx, netbridge)))
		})
	}
	for _, name := range []string{kubeProxyAccount.name, n.agentAccount().name} {
		err = cmp.Or(err, c.planDelete(ctx, p, "secret/"+name, "clusterrolebinding/"+name, "serviceaccount/"+name))
	}
	for _, t := range n.consulTokens {
		if strings.HasPrefix(t.Description, n.registry.NodeTokenPrefix()) {
			err = cmp.Or(err, n.planConsulAccessRemoval(p, t.Description))
		}
	}
	for _, a := range accounts {
		err = cmp.Or(err, c.planAccessRemoval(ctx, p, n.policyName(a)), n.planConsulAccessRemoval(p, n.policyName(a)))
	}
	err = cmp.Or(err, n.planRecordsRemoval(ctx, p))
	p.add("delete Nomad namespace "+netbridge, "",
		func() error { return errorOf(c.Nomad.Namespaces().Delete(netbridge, write(ctx, ""))) })
	return err
}

// deleteExports removes the exported Kubernetes Services from Consul. The netbridge controller has registered them all
// on one node in Consul's catalog. deleteExports also removes that node, unless the node has other Consul services.
func (n *network) deleteExports() error {
	export, _ := n.values.Controller["export"].(map[string]any)
	name, _ := export["node"].(string)
	node, _, err := n.consul.Catalog().Node(cmp.Or(name, "k8s-"+fabricName), nil)
	if node == nil {
		return err
	}
	deregister := func(service string) error {
		return errorOf(n.consul.Catalog().Deregister(
			&consulapi.CatalogDeregistration{Node: node.Node.Node, ServiceID: service}, nil))
	}
	shared := false
	for id, s := range node.Services {
		if s.Meta[controller.MetaFabric] == fabricName {
			err = cmp.Or(err, deregister(id))
		} else {
			shared = true
		}
	}
	if shared || err != nil {
		return err
	}
	return deregister("") // the whole node
}

// checkUnused returns an error if the pod network is used by a Nomad job that is not one of our pods.
func (n *network) checkUnused(ctx context.Context, cluster string) error {
	q := query(ctx, "*")
	q.Params = map[string]string{"resources": "true"}
	allocs, _, err := n.Nomad.Allocations().List(q)
	inNetwork := func(r *api.NetworkResource) bool { return r.Mode == string(translate.NetworkNetbridge) }
	for _, a := range allocs {
		if _, _, ours := translate.Owner(cluster, a.JobID); !ours && a.ClientStatus == api.AllocClientStatusRunning &&
			a.AllocatedResources != nil && slices.ContainsFunc(a.AllocatedResources.Shared.Networks, inNetwork) {
			return fmt.Errorf("the Nomad job %s in namespace %s uses the pod network: stop it first", a.JobID, a.Namespace)
		}
	}
	return err
}

func (n *network) planConsulAccessRemoval(p *Plan, name string) error {
	for _, t := range n.consulTokens {
		if t.Description == name {
			p.add("delete the Consul token with accessor ID "+t.AccessorID, "",
				func() error { return errorOf(n.consul.ACL().TokenDelete(t.AccessorID, nil)) })
		}
	}
	policy, err := n.consulPolicy(name)
	if policy != nil {
		p.add("delete Consul policy "+name, "", func() error { return errorOf(n.consul.ACL().PolicyDelete(policy.ID, nil)) })
	}
	return err
}

// cleanNodes removes the pod network from the Kubernetes nodes. It stops the netbridge agents, and then runs `netbridge
// remove` in a cleanup pod on each Ready node.
func (n *network) cleanNodes(ctx context.Context, set *appsv1.DaemonSet) error {
	nodes, err := n.regularNodes(ctx)
	if err == nil {
		// Stop the agents: give their DaemonSet a node selector that matches no node.
		const noNodes = `{"spec": {"template": {"spec": {"nodeSelector": {"nomad-kubelet.io/uninstalled": "true"}}}}}`
		_, err = n.kubectl.Output(ctx, "patch", agentSet, "--patch="+noNodes)
	}
	if err != nil {
		return err
	}
	// The DaemonSet owns the cleanup pods. When a later step deletes the DaemonSet, Kubernetes deletes them too.
	pod := &corev1.Pod{Spec: set.Spec.Template.Spec, ObjectMeta: metav1.ObjectMeta{
		GenerateName:    "netbridge-remove-",
		OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "DaemonSet", Name: set.Name, UID: set.UID}},
	}}
	// `netbridge remove` fails while the node's agent still runs, so restart the cleanup pod until it succeeds.
	pod.Spec.NodeSelector, pod.Spec.RestartPolicy = nil, corev1.RestartPolicyOnFailure
	pod.Spec.Containers[0].Args[0] = "remove"
	command := []string{"wait", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=5m"}
	var pods []string
	for _, node := range nodes {
		if pod.Spec.NodeName = node.Name; nodeReady(&node) == nil {
			created, err := n.kube.CoreV1().Pods(set.Namespace).Create(ctx, pod, metav1.CreateOptions{})
			if err != nil {
				return err
			}
			pods = append(pods, "pod/"+created.Name)
		}
	}
	if len(pods) == 0 {
		return nil
	}
	return errorOf(n.kubectl.Output(ctx, append(command, pods...)...))
}
