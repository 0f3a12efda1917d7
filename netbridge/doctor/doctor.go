package doctor

import (
	"context"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	consulapi "github.com/hashicorp/consul/api"
	nomadapi "github.com/hashicorp/nomad/api"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/peers"
)

const (
	// callTimeout is the timeout of each call to Consul, Nomad and the API server.
	callTimeout = 5 * time.Second
	peersFile   = "peers.json" // in the agent's stateDir
)

// Values for the field Where of [report.Check]. The report prints them as headings.
const (
	atMachine = "machine"
	atConsul  = "consul"
	atKube    = "kubernetes"
	atFabric  = "fabric"
	atCluster = "cluster network"
	atNomad   = "nomad"
	atPeers   = "peers"
	atAgent   = "agent"
)

// Doctor has the configuration and the clients for the checks.
type Doctor struct {
	Config *agent.Config
	// Consul is nil if the records are in Kubernetes.
	Consul *consulapi.Client
	// Nomad is nil if the agent does not use Nomad, for example on a Kubernetes node.
	Nomad *nomadapi.Client
	// Kube is nil if the agent reads neither its Node nor the records there.
	Kube kubernetes.Interface
	// CNIDir is the directory with a Kubernetes node's CNI configuration.
	// FlannelEnv is the file that flannel writes for its CNI plugin.
	CNIDir, FlannelEnv string
}

// Default paths on a Kubernetes node.
const (
	DefaultCNIDir     = "/etc/cni/net.d"
	DefaultFlannelEnv = "/run/flannel/subnet.env"
)

// node has the identity and the last state of this machine's agent.
type node struct {
	// id is empty if it is not known yet.
	id       fabric.ID
	kind     string
	endpoint netip.Addr
	// last is the agent's saved state. It is nil if the agent never ran.
	last *peers.State
	// settings are from Consul or from the saved state. They are nil if neither source has settings.
	settings *fabric.Settings
}

// Run runs all checks. It skips checks that depend on a failed check.
func (d *Doctor) Run(ctx context.Context) *report.Report {
	r := &report.Report{}
	n := node{kind: d.Config.Node.Kind}
	h, err := inspectHost()
	if err != nil {
		r.Add(report.Check{
			Where: atMachine, What: "devices and routes", Result: report.Fail, Found: err.Error(),
			Breaks: "the agent cannot configure the network", Remedy: "check the output of: ip link; ip -4 route",
		})
		return r
	}
	var endpointErr error
	n.endpoint, endpointErr = agent.Endpoint(d.Config.Node.Endpoint)
	nomad := d.inspectNomad(ctx)
	object := d.inspectNode(ctx)
	n.id, n.last = d.identify(nomad, object)
	if n.last != nil {
		n.settings = &n.last.Settings
	}
	inspectStore, checkStore := d.inspectConsul, checkConsul
	if d.Config.Kubernetes.HasRecords() {
		inspectStore, checkStore = d.inspectKubernetes, checkKubernetes
	}
	c := inspectStore(ctx, n)
	if c.settings != nil {
		n.settings = c.settings
	}
	st, err := agent.FetchStatus(ctx, d.Config.Socket)
	running := err == nil
	device := d.Config.Device
	if n.settings != nil {
		device = d.Config.OverlayDevice(*n.settings)
	}
	configured := n.settings != nil && hasOverlay(*n.settings, n, device, h)

	r.Add(checkEndpoint(n.endpoint, endpointErr, h, overhead(n.settings))...)
	m := inspectMachine(device, n)
	m.firewalld = hostcheck.Firewalld(atMachine, d.ownDevices(device)...)
	r.Add(checkMachine(m, configured, n.kind)...)
	if n.settings != nil && d.Config.DNS.Address.IsValid() {
		r.Add(checkDNSServers(*n.settings, m.kubeProxy)...)
	}
	if n.settings != nil {
		r.Add(checkDevices(*n.settings, n, d.Config, h)...)
	}
	r.Add(checkStore(c, n)...)
	if n.settings != nil {
		r.Add(checkRanges(*n.settings, n, d.ownDevices(device), h)...)
		r.Add(checkRecords(c, n)...)
	}
	switch n.kind {
	case fabric.KindK8s:
		r.Add(checkNodeObject(object, d.Config, n)...)
		ranges := d.Config.Node.PodCIDRs
		if len(ranges) == 0 {
			ranges = object.ranges
		}
		r.Add(checkCluster(d.inspectCluster(ctx), n.settings, ranges, h)...)
		if n.settings != nil {
			ranges = slices.Concat(ranges, n.settings.PodSubnets)
		}
		r.Add(checkPodAddresses(ranges, h)...)
	case fabric.KindNomad:
		if n.settings != nil {
			r.Add(checkOwnNetwork(*n.settings, d.inspectOwnNetwork(ctx, n), d.peers(c, n), st.RefusedPods))
		}
		r.Add(checkIsolation(d.Config.NetworkPolicies)...)
		r.Add(checkNomad(nomad, d.Config, running)...)
	}
	r.Add(checkAgent(st, running, configured)...)
	if configured {
		r.Add(checkPaths(pingPeers(ctx, d.peers(c, n)), *n.settings)...)
	}
	return r
}

// ownDevices returns the devices that the agent creates.
func (d *Doctor) ownDevices(overlay string) []string {
	if d.Config.Node.Kind == fabric.KindNomad {
		return []string{overlay, d.Config.CNI.Bridge}
	}
	return []string{overlay}
}

// identify finds the ID of this machine's agent, and loads the agent's saved state. The ID comes from the
// configuration, from Nomad or the API server, or from the saved state.
func (d *Doctor) identify(nm nomad, object nodeObject) (fabric.ID, *peers.State) {
	file := filepath.Join(d.Config.StateDir, peersFile)
	id := fabric.ID(d.Config.Node.Kind + "/" + d.Config.Node.ID)
	if d.Config.Node.ID == "" {
		id = peers.LastID(file)
		switch {
		case nm.id != "":
			id = fabric.ID(fabric.KindNomad + "/" + nm.id)
		case object.uid != "":
			id = fabric.ID(fabric.KindK8s + "/" + object.uid)
		}
	}
	if id == "" {
		return "", nil
	}
	last, err := peers.Load(file, d.Config.Fabric, id)
	if err != nil {
		return id, nil // like the agent, ignore a file that is invalid or belongs to another node
	}
	return id, last
}

// peers returns the other nodes of the pod network, as Consul lists them. If Consul returned no nodes, it uses the
// agent's saved state instead.
func (d *Doctor) peers(c consul, n node) map[fabric.ID]fabric.Node {
	out := map[fabric.ID]fabric.Node{}
	if n.last != nil {
		out = n.last.Peers
	}
	if len(c.list.Nodes) > 0 {
		accepted, _ := n.settings.Accept(c.list.Nodes, out)
		out = accepted
	}
	delete(out, n.id)
	return out
}
