package doctor

import (
	"context"
	"fmt"
	"net/http"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// poolClient is a Nomad client and its virtual node.
type poolClient struct {
	node *api.Node
	vn   config.VirtualNode
	// hostPID and hostIPC are true if any virtual node of the client allows them.
	hostPID, hostIPC bool
	// fastestCore is the highest speed among the clients that share a Node with this one, in MHz.
	fastestCore int64
	// poolIsSetUp is true if some client of vn can run the agent.
	poolIsSetUp bool
}

// virtualNodes checks the Nomad namespace and node pool of each virtual node. It returns each Nomad client of these
// nodes once.
func (d *Doctor) virtualNodes(ctx context.Context, r *report.Report) []poolClient {
	var out []poolClient
	index := map[string]int{}
	for _, vn := range d.Config.VirtualNodes {
		where := "node " + vn.Name
		d.namespace(ctx, r, where, vn.Namespace)
		d.oversubscription(ctx, r, where, vn)
		clients, err := d.clients(ctx, vn)
		d.pool(ctx, r, where, vn, len(clients))
		if err != nil {
			r.Add(report.Check{Where: where, What: "clients", Result: report.Unknown,
				Found: err.Error(), Remedy: "nomad node status"})
			continue
		}
		d.readyClients(r, where, vn, clients)
		d.autoscale(ctx, r, where, vn, clients)
		fastest, setUp := int64(0), false
		for _, c := range clients {
			if setUp = setUp || (poolClient{node: c, vn: vn}).isSetUp(); !vn.NodePerClient {
				fastest = max(fastest, coreSpeed(c))
			}
		}
		for _, c := range clients {
			if _, seen := index[c.ID]; !seen {
				index[c.ID] = len(out)
				out = append(out, poolClient{node: c, vn: vn, poolIsSetUp: setUp})
			}
			pc := &out[index[c.ID]]
			pc.fastestCore = max(pc.fastestCore, fastest)
			pc.hostPID, pc.hostIPC = pc.hostPID || vn.HostAccess.HostPID, pc.hostIPC || vn.HostAccess.HostIPC
		}
	}
	return out
}

func (d *Doctor) namespace(ctx context.Context, r *report.Report, where, ns string) {
	q, stop := query(ctx, "")
	defer stop()
	_, _, err := d.Nomad.Namespaces().Info(ns, q)
	switch {
	case err == nil:
		r.OK(where, checkNamespace, ns)
	case connect.Status(err) == http.StatusNotFound:
		r.Add(report.Check{Where: where, What: checkNamespace, Result: report.Fail,
			Found:  fmt.Sprintf("Nomad has no namespace %q", ns),
			Breaks: "no pod of this node starts", Remedy: "nomad namespace apply " + ns})
	default:
		r.Add(report.Check{Where: where, What: checkNamespace, Result: report.Unknown,
			Found: err.Error(), Remedy: "nomad namespace status " + ns})
	}
}

// pool checks whether the node pool exists. The token may lack the permission to read node pools. The check then still
// passes if the pool has clients, because they prove that it exists.
func (d *Doctor) pool(ctx context.Context, r *report.Report, where string, vn config.VirtualNode, clients int) {
	q, stop := query(ctx, "")
	defer stop()
	_, _, err := d.Nomad.NodePools().Info(vn.NodePool, q)
	switch {
	case err == nil || clients > 0:
		r.OK(where, "node pool", vn.NodePool)
	case connect.Status(err) == http.StatusNotFound && vn.Autoscale != nil:
		r.OK(where, "node pool", vn.NodePool+" does not exist yet: its first client creates it")
	case connect.Status(err) == http.StatusNotFound:
		r.Add(report.Check{Where: where, What: "node pool", Result: report.Fail,
			Found:  fmt.Sprintf("Nomad has no node pool %q", vn.NodePool),
			Breaks: "the node is NotReady, and no pod starts",
			Remedy: fmt.Sprintf("correct nodePool of virtual node %s, or run: "+
				"printf 'node_pool \"%s\" {}' | nomad node pool apply -", vn.Name, vn.NodePool)})
	default:
		r.Add(report.Check{Where: where, What: "node pool", Result: report.Unknown,
			Found: err.Error(), Remedy: "nomad node pool info " + vn.NodePool})
	}
}

func (d *Doctor) oversubscription(ctx context.Context, r *report.Report, where string, vn config.VirtualNode) {
	const what = "memory oversubscription"
	const turnOn = "nomad operator scheduler set-config -memory-oversubscription=true"
	breaks := fmt.Sprintf("a container without a memory limit is OOMKilled above its request, or above a hard limit of "+
		"%d MiB (defaultMemoryMB) if it has none; pods reserve their memory limit instead of their request, and VMs "+
		"have no extra memory for qemu", vn.DefaultMemoryMB)
	if set := vn.MemoryOversubscription; set != nil && *set {
		r.OK(where, what, "set to true in the configuration")
		return
	} else if set != nil {
		r.Add(report.Check{Where: where, What: what, Result: report.Warn, Found: "set to false in the configuration",
			Breaks: breaks, Remedy: "remove memoryOversubscription from the virtual node, and run: " + turnOn})
		return
	}
	on, err := node.MemoryOversubscription(ctx, d.Nomad, vn.NodePool)
	switch {
	case err != nil:
		r.Add(report.Check{Where: where, What: what, Result: report.Unknown, Found: err.Error(),
			Breaks: breaks,
			Remedy: "set memoryOversubscription of the virtual node to the value from: nomad operator scheduler get-config"})
	case !on:
		r.Add(report.Check{Where: where, What: what, Result: report.Warn, Found: "off",
			Breaks: breaks + "; from Nomad 1.7 on, nomad-kubelet's agent and the netbridge agent are killed above the " +
				"memory that they reserve (docs/reference/client-limits.md)",
			Remedy:     turnOn,
			SideEffect: "all jobs can use memory up to their memory_max"})
	default:
		r.OK(where, what, "on")
	}
}

// clients returns the clients of a virtual node.
func (d *Doctor) clients(ctx context.Context, vn config.VirtualNode) ([]*api.Node, error) {
	q, stop := query(ctx, "")
	defer stop()
	stubs, _, err := d.Nomad.Nodes().List(q)
	if err != nil {
		return nil, fmt.Errorf("list Nomad clients: %w", err)
	}
	var out []*api.Node
	for _, s := range stubs {
		if !node.InPool(s.NodePool, s.Datacenter, vn.NodePool, vn.Datacenters) {
			continue
		}
		q, stop := query(ctx, "")
		n, _, err := d.Nomad.Nodes().Info(s.ID, q)
		stop()
		if err != nil {
			return nil, fmt.Errorf("read Nomad client %s: %w", s.Name, err)
		}
		out = append(out, n)
	}
	return out, nil
}

// readyClients checks that at least one client can run pods. It also checks that each configured Nomad driver is
// healthy on at least one ready client.
func (d *Doctor) readyClients(r *report.Report, where string, vn config.VirtualNode, clients []*api.Node) {
	ready := 0
	healthy := map[string]int{}
	for _, c := range clients {
		if c.Status != api.NodeStatusReady || c.SchedulingEligibility != api.NodeSchedulingEligible {
			continue
		}
		ready++
		for name, info := range c.Drivers {
			if info.Detected && info.Healthy {
				healthy[name]++
			}
		}
	}
	if ready == 0 && vn.Autoscale != nil {
		r.OK(where, "clients", "none is ready: the autoscaler adds them on demand")
		return
	}
	if ready == 0 {
		remedy := "start the Nomad clients, or run: nomad node eligibility -enable ID"
		if len(clients) == 0 {
			remedy = fmt.Sprintf("set node_pool = %q in the client block of a Nomad client", vn.NodePool)
		}
		r.Add(report.Check{Where: where, What: "clients", Result: report.Fail,
			Found:  fmt.Sprintf("%d in the pool, none ready and eligible", len(clients)),
			Breaks: "the node is NotReady, and no pod is scheduled to it", Remedy: remedy})
		return
	}
	r.OK(where, "clients", fmt.Sprintf("%d of %d ready and eligible", ready, len(clients)))
	for class, rt := range vn.Runtimes {
		if healthy[rt.Driver] > 0 {
			continue
		}
		res, pods := report.Warn, "pods with runtimeClassName "+class
		if class == "" {
			res, pods = report.Fail, "pods"
		}
		r.Add(report.Check{Where: where, What: "driver " + rt.Driver, Result: res,
			Found: "not healthy on any ready client", Breaks: pods + " stay Pending", Remedy: driverRemedy(rt.Driver)})
	}
}

func driverRemedy(driver string) string {
	switch driver {
	case translate.DriverDocker:
		return "install and start Docker on the clients (apt-get install docker.io), then restart Nomad"
	case translate.DriverQemu:
		return "install qemu on the clients (apt-get install qemu-system-x86), then restart Nomad"
	}
	return "nomad node status -verbose ID"
}

// networked reports whether the pods of a virtual node need CNI plugins.
func networked(vn config.VirtualNode) bool { return vn.Network != translate.NetworkHost }
