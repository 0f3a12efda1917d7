package nomadprovider

import (
	"context"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/clientnodes"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/feasible"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/hostvolumes"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/kubelet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/stats"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// virtualNode is an entry of virtualNodes in the configuration.
type virtualNode struct {
	config config.VirtualNode
	// pool represents all its clients.
	pool *node.Node
	// set has the Nodes of single clients. It is nil without nodePerClient.
	set *clientnodes.Set
	// views has one entry for each name that a Node can have. The pool comes first.
	views []view
	// preemption is nil unless the priority of the jobs depends on it.
	preemption *nomadclients.Preemption
}

// newVirtualNode uses o.Node for the pool, and the rest of o only with nodePerClient.
func newVirtualNode(o clientnodes.Options, clients *nomadclients.Clients) *virtualNode {
	if o.Node.Config.HasSafePriority() {
		o.Node.Preemption = &nomadclients.Preemption{Clients: clients}
	}
	o.Pool = node.New(o.Node)
	v := &virtualNode{config: o.Node.Config, pool: o.Pool, preemption: o.Node.Preemption}
	if v.config.NodePerClient {
		v.set = clientnodes.New(o)
	}
	for _, name := range v.config.NodeNames() {
		v.views = append(v.views, view{name, v, clients})
	}
	return v
}

// adopt finds the Nodes of the clients. It returns false if ctx ends first.
func (v *virtualNode) adopt(ctx context.Context, ctrl *pods.Controller, log hclog.Logger) bool {
	if v.preemption != nil {
		v.preemption.Read(ctx) // before the first job
	}
	for v.set != nil && ctx.Err() == nil {
		err := v.set.Adopt(ctx, ctrl)
		if err == nil {
			break
		}
		log.Warn("reading the Nodes of clients failed, retrying", "error", err)
		timeutil.Sleep(ctx, time.Second)
	}
	return ctx.Err() == nil
}

// run keeps the Nodes up to date until ctx ends.
func (v *virtualNode) run(ctx context.Context) error {
	if v.preemption != nil {
		go v.preemption.Run(ctx)
	}
	if v.set == nil {
		return v.pool.Run(ctx)
	}
	v.set.Run(ctx)
	return nil
}

// view is the name of a Node, and whichever clients it represents at the moment. It implements [pods.Node].
type view struct {
	name    string
	of      *virtualNode
	clients *nomadclients.Clients
}

// node returns the Node, or nil if no client has the name.
func (v view) node() *node.Node {
	if v.name == v.of.config.Name {
		return v.of.pool
	}
	return v.of.set.Get(v.name)
}

func (v view) has(c nomadclients.ClientInfo) bool {
	n := v.node()
	return n != nil && n.InPool(c)
}

// Name returns the name of the Node.
func (v view) Name() string { return v.name }

// Profile returns the properties of the Node.
func (v view) Profile() translate.NodeProfile {
	if n := v.node(); n != nil {
		return n.Profile()
	}
	p := v.of.pool.Profile()
	p.VirtualNode, p.Name = p.Name, v.name
	return p
}

// HostIP returns the address of a Nomad client.
func (v view) HostIP(id string) string {
	c, _ := v.clients.Client(id)
	return c.HostIP
}

// HostVolume returns the paths of a host volume on the node's clients.
func (v view) HostVolume(name string) (paths []string) {
	for _, c := range v.clients.List() {
		if path, ok := c.HostVolumes[name]; ok && v.has(c) {
			paths = append(paths, path)
		}
	}
	return paths
}

// volumeNode returns the Node in the form that package hostvolumes needs.
func (v view) volumeNode(machines *fleet.Fleet, nomad *api.Client) hostvolumes.Node {
	clients := func() (list []hostvolumes.Client) {
		for _, c := range v.clients.List() {
			if v.has(c) {
				ready := c.Ready() && c.Agent != "" && !machines.HasDiskPressure(c.ID) &&
					c.Unready(v.of.config.Runtimes[""], v.of.config.Network) == ""
				agent := int(agentversion.Parse(c.Agent))
				list = append(list, hostvolumes.Client{
					ID: c.ID, Name: c.Name, Ready: ready, CPUModel: c.Meta[vmdefinition.CPUMeta], Agent: agent,
					VMDefinition: vmdefinition.OfClient(agent, c.Meta),
				})
			}
		}
		return list
	}
	return hostvolumes.Node{
		Name: v.name, Clients: clients, OneClient: v.name != v.of.config.Name,
		Feasible: func(ctx context.Context, pod *corev1.Pod, ids []string) ([]string, error) {
			return feasible.Clients(ctx, nomad, v.Profile(), pod, ids)
		},
	}
}

// kubeletOptions returns the options of the kubelet API that differ between the Nodes of one port.
func (v view) kubeletOptions(ctrl *pods.Controller, conns *agents.Agents, log hclog.Logger) kubelet.Options {
	used := stats.New(stats.Options{
		Node: v.name, Pods: func() []stats.Pod { return v.activePods(ctrl) }, Clients: v.readyClients, Agents: conns,
		Clock: clock.RealClock{}, Log: log.Named("stats"),
	})
	return kubelet.Options{
		Node: v.name, Pods: finder{ctrl, v.name}, List: func() []*corev1.Pod { return ctrl.Pods(v.name) }, Stats: used,
		Metrics: kubelet.Metrics{Resource: used.Resource(), CAdvisor: used.CAdvisor(), Probes: ctrl.ProbeMetrics(v.name)},
		Running: func(pod *corev1.Pod) map[string]string {
			allocations := map[string]string{}
			for _, r := range ctrl.Runs(pod) {
				allocations[r.Container] = r.Alloc.ID
			}
			return allocations
		},
	}
}

// activePods returns the node's active pods, with their running containers.
func (v view) activePods(ctrl *pods.Controller) []stats.Pod {
	var out []stats.Pod
	for _, pod := range ctrl.Pods(v.name) {
		if pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
			continue
		}
		p := stats.Pod{Object: pod, HostNetwork: pod.Spec.HostNetwork || v.of.config.Network == translate.NetworkHost}
		p.Claims = ctrl.Claims(pod)
		for _, r := range ctrl.Runs(pod) {
			p.Containers = append(p.Containers, stats.Container{
				Name: r.Container, AllocID: r.Alloc.ID, Client: r.Alloc.NodeID, StartedAt: r.StartedAt,
			})
		}
		out = append(out, p)
	}
	return out
}

// readyClients returns all ready Nomad clients. It marks those that count toward the node's capacity.
func (v view) readyClients() []stats.Client {
	var out []stats.Client
	n := v.node()
	for _, c := range v.clients.List() {
		if c.Status == api.NodeStatusReady {
			out = append(out, stats.Client{ID: c.ID, InCapacity: n != nil && n.InCapacity(c)})
		}
	}
	return out
}

// finder implements [kubelet.Pods] for one Node.
type finder struct {
	ctrl *pods.Controller
	node string
}

// Find implements [kubelet.Pods].
func (f finder) Find(namespace, name string) (*corev1.Pod, *api.Allocation, error) {
	return f.ctrl.Find(f.node, namespace, name)
}
