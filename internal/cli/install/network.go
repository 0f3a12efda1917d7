package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	consulapi "github.com/hashicorp/consul/api"
	"github.com/hashicorp/nomad/api"
	"k8s.io/apimachinery/pkg/util/version"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const (
	// netbridge is the name of the pod network's program. We also use it as a Nomad namespace, a job ID and a metadata
	// key.
	netbridge = "netbridge"
	kubeProxy = "kube-proxy"
	// fabricName is the name of the pod network in Consul.
	fabricName = "default"
)

// network sets up and removes the pod network.
type network struct {
	*Clusters
	values config.PodNetwork
	// consul is nil if the records are in Kubernetes.
	consul   *consulapi.Client
	registry *registry.Registry
	// excluded lists the virtual nodes that do not use the pod network, according to the values file.
	excluded []string
	// consulACLs reports whether Consul has ACLs enabled.
	consulACLs bool
	// consulTokens are the ACL tokens that already exist in Consul.
	consulTokens []*consulapi.ACLTokenListEntry
	// installed reports whether the pod network is installed for this Kubernetes cluster, at least partly. It is true
	// if the Nomad namespace "netbridge" has this cluster's ID. Setup creates that namespace first, and Uninstall
	// deletes it last.
	installed bool
	// namespace is the Nomad namespace of the pod network, or nil.
	namespace *api.Namespace
}

// connectNetwork connects to the store that the values name. It returns nil if they have no pod network.
func (c *Clusters) connectNetwork(ctx context.Context, v *values) (*network, error) {
	if c.kubectl.site != "" {
		return nil, nil // a federated region shows the Nomad namespace of another release
	}
	n, path := &network{Clusters: c, values: v.podNetwork, excluded: v.otherNetwork}, v.path
	ns, _, err := c.Nomad.Namespaces().Info(netbridge, query(ctx, ""))
	found, err := exists(err)
	n.namespace, n.installed = ns, found && ns.Meta[ownerMeta] == c.id
	address := n.values.ConsulAddress
	switch {
	case n.installed && (!n.values.On() || n.inKubernetes() != (ns.Meta[storeMeta] == kubernetesStore)):
		return nil, n.storeChanged(path)
	case !n.values.On() || err != nil:
		return nil, err
	case found && !n.installed:
		return nil, foreignNetwork(path, ns, v.config.Cluster)
	case n.inKubernetes():
		n.registry = registry.InKubernetes(c.kube, netstore.Namespace, fabricName)
		return n, nil
	case !isRemote(address):
		return nil, fmt.Errorf("podNetwork.consulAddress: %q is not a URL that other machines can reach", address)
	}
	if n.consul, err = connect.Consul(config.Consul{Address: address}); err == nil {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		n.consulTokens, _, err = n.consul.ACL().TokenList((&consulapi.QueryOptions{}).WithContext(ctx))
	}
	if err != nil && !strings.Contains(err.Error(), "ACL support disabled") {
		return nil, fmt.Errorf("consul at %s: %w: check podNetwork.consulAddress and CONSUL_CACERT, "+
			"and set CONSUL_HTTP_TOKEN to a management token", address, err)
	}
	n.consulACLs, n.registry = err == nil, registry.New(n.consul, fabricName)
	return n, nil
}

// planOwner creates the Nomad namespace, and keeps config.cluster in it.
func (n *network) planOwner(ctx context.Context, p *Plan, configured string) {
	ns := n.namespace
	register := func() error { return errorOf(n.Nomad.Namespaces().Register(ns, write(ctx, ""))) }
	switch {
	case !n.installed:
		ns = networkNamespace(n.id, configured)
		n.namespace = ns // planFabric adds to its metadata
		if n.inKubernetes() {
			ns.Meta[storeMeta] = kubernetesStore
		}
		p.add("create Nomad namespace "+netbridge, "", register)
	case configured != "" && ns.Meta[configuredMeta] != configured:
		ns.Meta[configuredMeta] = configured
		p.add("write config.cluster to Nomad namespace "+netbridge,
			"A rebuilt cluster finds the pod network by it.", register)
	}
}

// planNetwork adds the steps that install the pod network, except for the parts that the Helm chart installs.
func (c *Clusters) planNetwork(ctx context.Context, p *Plan, v *values, o SetupOptions) error {
	n, err := c.connectNetwork(ctx, v)
	if n == nil {
		return err
	}
	if err := cmp.Or(n.values.Validate(), checkController(n.values.Controller)); err != nil {
		return fmt.Errorf("%s: %w", v.path, err)
	}
	cfg := v.config
	if err := n.checkSupport(ctx, cfg.VirtualNodes); err != nil {
		return err
	}
	n.planOwner(ctx, p, cfg.Cluster)
	err = cmp.Or(n.planRecords(ctx, p), n.planFabric(ctx, p))
	for _, a := range accounts {
		if a.onNomad {
			err = cmp.Or(err, n.planClientPolicy(ctx, p, n.policyName(a), cfg))
		}
		if a.nomadRules != "" || !n.inKubernetes() {
			err = cmp.Or(err, n.planPolicies(ctx, p, a), n.planCredentials(ctx, p, a, o.Rotate))
		}
	}
	err = cmp.Or(err, n.planServiceAccount(ctx, p, kubeProxyAccount, o.Rotate))
	if n.inKubernetes() || !n.values.IgnoreNetworkPolicies {
		err = cmp.Or(err, n.planServiceAccount(ctx, p, n.agentAccount(), o.Rotate))
	}
	return cmp.Or(err, n.planJobs(ctx, p, cfg, o))
}

// nodeTokens reports whether each machine has its own Consul token.
func (n *network) nodeTokens() bool { return n.values.Fabric["nodeTokens"] == true }

// kubeProxyImage returns the official image for a version of Kubernetes, such as v1.35 or v1.35.2-eks-1.
func kubeProxyImage(kubernetes string) string {
	v, err := version.ParseGeneric(kubernetes)
	if err != nil {
		return "registry.k8s.io/kube-proxy:" + kubernetes
	}
	return fmt.Sprintf("registry.k8s.io/kube-proxy:v%d.%d.%d", v.Major(), v.Minor(), v.Patch())
}

func (n *network) planJobs(ctx context.Context, p *Plan, cfg *config.Config, o SetupOptions) error {
	var nodes, pools []string
	hostPorts := false
	for _, vn := range cfg.VirtualNodes {
		if !slices.Contains(n.excluded, vn.Name) {
			nodes, pools, hostPorts = append(nodes, vn.Name), append(pools, vn.NodePool), hostPorts || vn.HostAccess.HostPorts
		}
	}
	if len(nodes) == 0 {
		return errors.New("podNetwork: no virtual node uses the network cni/netbridge: remove config.virtualNodes[].network")
	}
	where := []*api.Constraint{api.NewConstraint("${attr.driver.docker.runtimes}", "set_contains", runtimespec.Runtime)}
	if pools = slices.Compact(slices.Sorted(slices.Values(pools))); !slices.Contains(pools, api.NodePoolAll) {
		where = append(where, api.NewConstraint("${node.pool}", "set_contains_any", strings.Join(pools, ",")))
	}
	plan := func(hcl string, variables map[string]string, reason string) error {
		request := &api.JobsParseRequest{JobHCL: hcl, Variables: "node_pool = \"all\"\n"}
		variables["oversubscribed"] = strconv.FormatBool(n.jobs.oversubscribed)
		for _, name := range slices.Sorted(maps.Keys(variables)) {
			request.Variables += fmt.Sprintf("%s = %q\n", name, variables[name])
		}
		job, err := n.Nomad.Jobs().ParseHCLOpts(request)
		if err != nil {
			return fmt.Errorf("podNetwork.jobVariables: %w", err)
		}
		job.Namespace, job.Constraints = new(netbridge), where
		job.Meta = map[string]string{"version": o.Version, "variables": request.Variables, "pools": fmt.Sprint(pools)}
		old, _, err := n.Nomad.Jobs().Info(*job.ID, query(ctx, netbridge))
		found, err := exists(err)
		if err != nil {
			return err
		}
		if found && *job.ID == netbridge {
			if err := n.checkFixedVariables(ctx, old.Meta["variables"], request.Variables, pools); err != nil {
				return err
			}
		}
		if variables["memory"] != "" && agentMemory(job) > agentMemory(old) {
			if err := n.checkRoom(ctx, "podNetwork.jobVariables.memory", agentMemory(job), pools...); err != nil {
				return err
			}
		}
		n.jobs.plan(ctx, p, systemJob{job, pools, !found || *old.Stop || !maps.Equal(job.Meta, old.Meta)}, reason)
		return nil
	}
	scheme, _, _ := strings.Cut(n.Nomad.Address(), ":")
	variables := map[string]string{
		"consul_address": n.values.ConsulAddress, "nomad_address": scheme + "://127.0.0.1:4646",
		"program_dir": o.ProgramDir, "dns_address": config.LocalDNS, "host_ports": strconv.FormatBool(hostPorts),
		"network_policies": fmt.Sprint(!n.values.IgnoreNetworkPolicies), "node_tokens": fmt.Sprint(n.nodeTokens()),
		"kube_proxy_health": "127.0.0.1:10256",
	}
	if n.inKubernetes() {
		variables["records_namespace"] = netstore.Namespace
	}
	if n.values.Fabric["relay"] != nil {
		variables["site"] = `{{ env "node.datacenter" }}`
	}
	maps.Copy(variables, n.values.JobVariables)
	image := cmp.Or(n.values.KubeProxyImage, kubeProxyImage(n.version))
	// netbridge is last, because Nomad updates it client by client. The next job would meet its stopping allocations.
	return cmp.Or(
		plan(deploynomad.KubeProxy, map[string]string{
			"image": image, "virtual_node": nodes[0], "program_dir": variables["program_dir"],
		},
			"All jobs on these clients can then reach Kubernetes Services. NodePorts stay closed on the clients."),
		plan(deploynomad.Netbridge, variables, "It adds routes and firewall rules for the pods' addresses to each client."))
}
