package nomadprovider

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	utilversion "k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/election"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/abandoned"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/autoscale"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/clientmeta"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/clientnodes"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/eventsink"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadvolumes"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/offload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/pullahead"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/volumeaccess"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/volumeops"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/waiting"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/accelerator"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/burst"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/hostvolumes"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/kubelet"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// workers is the number of pods that are reconciled at the same time. Each worker uses at most one connection to Nomad.
// These connections plus the connections to agents must stay below Nomad's limit: by default, 100 per address
// (limits.http_max_conns_per_client).
const workers = 40

// Provider runs all virtual nodes of one process.
type Provider struct {
	Config  *config.Config
	Kube    kubernetes.Interface
	AsNode  connect.NodeClients
	Nomad   *api.Client
	Cluster string // from [ClusterID]; part of every job's ID
	NodeIP  string
	Version string
	Log     hclog.Logger

	leading, sawOtherLeader atomic.Bool
	// controller is nil unless this process leads.
	controller atomic.Pointer[pods.Controller]
	// webhook is nil without webhookAddress.
	webhook *offload.Server
	// door is where `nomad-kubelet volume` arrives, on the port of the webhook.
	door volumeaccess.Door
}

// Run runs the virtual nodes while this process is the leader. It returns when ctx ends, or with an error that a
// retry cannot fix.
func (p *Provider) Run(ctx context.Context) error {
	e := election.Election{Kube: p.Kube, Log: p.Log, Config: p.Config.LeaderElection}
	e.OnOtherLeader = func(string) { p.sawOtherLeader.Store(true) }
	defer metrics.RegisterGauges(func(s metrics.Scrape) {
		s.Set(metrics.BuildInfo, 1, p.Version)
		s.SetBool(metrics.Leader, p.leading.Load())
	})()
	var serving sync.WaitGroup
	defer serving.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if p.Config.WebhookAddress != "" {
		var err error
		if p.webhook, err = offload.New(p.Kube, p.Nomad, p.Config, p.NodeIP, p.Log.Named("webhook")); err != nil {
			return err
		}
		p.webhook.Handle("GET "+volumeaccess.Prefix, &p.door)
		serving.Go(func() { p.webhook.Run(ctx) })
	}
	if address := p.Config.HealthAddress; address != "" {
		l, err := net.Listen("tcp", address)
		if err != nil {
			return fmt.Errorf("healthAddress: %w: use a free port", err)
		}
		defer l.Close()
		go p.serveHealth(l)
	}
	// Each replica gets its certificates at once and keeps them, so that a new leader does not wait for an approval.
	certificates := map[string]kubelet.Certificate{}
	for _, vn := range p.Config.VirtualNodes {
		o := kubelet.Options{Node: vn.Name, Config: p.Config.Kubelet, NodeIP: p.NodeIP, AsNode: p.AsNode[vn.Name]}
		var err error
		if certificates[vn.Name], err = kubelet.StartCertificate(ctx, o); err != nil {
			return fmt.Errorf("kubelet API of node %q: %w", vn.Name, err)
		}
	}
	serving.Go(func() { p.watchCredentials(ctx, certificates) })
	return e.Run(ctx, func(ctx context.Context) error { return p.leadTerms(ctx, certificates) })
}

// lead runs the virtual nodes until ctx ends or a component fails. It is called each time this process becomes the
// leader. Each call creates new caches and controllers, because the old ones may be out of date.
func (p *Provider) lead(ctx context.Context, t term) error {
	p.leading.Store(true)
	defer p.leading.Store(false)
	events := eventsink.NewBroadcaster(ctx)
	defer events.Shutdown()
	sink := &typedcorev1.EventSinkImpl{Interface: p.Kube.CoreV1().Events("")}
	events.StartRecordingToSink(eventsink.Start(ctx, sink, p.Log.Named("events")))
	recorder := events.NewRecorder(scheme.Scheme, corev1.EventSource{Component: "nomad-kubelet"})
	// Record pod events with the source "kubelet", because users and programs expect that source.
	podRecorder := events.NewRecorder(scheme.Scheme, corev1.EventSource{Component: "kubelet"})

	apiServer, err := p.Kube.Discovery().ServerVersion()
	if err != nil {
		return fmt.Errorf("read the version of the API server: %w", err)
	}
	version := versions.Kubelet(p.Version, apiServer.GitVersion)
	clients := nomadclients.New(p.Nomad, p.Log.Named("clients"), clock.RealClock{})
	clients.WentBack = t.restart
	region := p.region(clients)
	agentConns := agents.New(p.Nomad, p.Config.Nomad, clients, p.Log.Named("agents"))
	agentConns.PodNetwork = clientmeta.NewPodNetwork(p.Cluster, p.Config.VirtualNodes)
	agentConns.LANs = clientmeta.NewLANs(p.Config.VirtualNodes)
	if !p.Config.Kubelet.NoDirectStreams {
		address := net.JoinHostPort(p.NodeIP, strconv.Itoa(p.Config.Kubelet.Port))
		if agentConns.Direct, err = dialback.NewListener(address); err != nil {
			return err
		}
	}
	serverVersion, _ := utilversion.ParseGeneric(apiServer.GitVersion) // nil if it has another form
	machines := fleet.New(clients, agentConns.IsConnected, clock.RealClock{})
	machines.DiskPressure = p.Config.DiskPressure
	otherJobs := &nomadclients.OtherJobs{Nomad: p.Nomad, Cluster: p.Cluster, Log: p.Log.Named("clients"), Usage: p.newUsage()}
	ledger, shared := t.ledger, caches.New(p.Kube, p.Config.VirtualNodes...)
	rooms := room.New(room.Options{
		Kube: p.Kube, AsNode: p.AsNode, Caches: shared, Nomad: p.Nomad, Cluster: p.Cluster, Fleet: machines,
		Usage: otherJobs.Usage, Recorder: recorder, Log: p.Log.Named("room"),
	})
	var (
		ctrl        *pods.Controller
		nodes       []*virtualNode
		views       []pods.Node
		volumeNodes []hostvolumes.Node
		pools       []autoscale.Pool
	)
	byName := map[string]view{}
	for i, vn := range p.Config.VirtualNodes {
		v := newVirtualNode(clientnodes.Options{AsNode: p.AsNode, Fleet: machines, Offers: rooms.Offers, Node: node.Options{
			Config: vn, Clients: clients, Kube: p.Kube, AsNode: p.AsNode[vn.Name], Region: region, NodeIP: p.NodeIP,
			Port: int32(p.Config.Kubelet.Port + i), Version: version, Recorder: recorder,
			AddressType: p.Config.Kubelet.AddressType, Cluster: p.Cluster, Log: p.Log.Named("node").With("node", vn.Name),
			MayHavePods: func() bool { return ctrl.MayHavePods(vn.Name) },
		}}, clients)
		nodes, pools = append(nodes, v), append(pools, autoscale.Pool{Config: vn, Node: v.pool})
		if vn.Autoscale != nil {
			machines.Packed = append(machines.Packed, vn.Name)
		}
		for _, n := range v.views {
			views, volumeNodes, byName[n.name] = append(views, n), append(volumeNodes, n.volumeNode(machines, p.Nomad)), n
		}
	}
	refused := func(name string) {
		if n := byName[name].node(); n != nil {
			n.Refused()
		}
	}
	ctrl = pods.New(pods.Options{
		Kube: p.Kube, AsNode: p.AsNode, Nomad: p.Nomad, Agents: agentConns, Cluster: p.Cluster, Nodes: views,
		Recorder: podRecorder, Clock: clock.RealClock{}, Log: p.Log.Named("pods"),
		OrphanGuard: p.Config.OrphanGuard.Duration, Workers: workers, APIServer: serverVersion,
		Fleet: machines, Disks: agentConns.Disks, Refused: refused, Ledger: ledger, Config: p.Config, Caches: shared,
		WentBack: t.restart, Room: rooms, KeepLogs: agents.KeepLogs(agentConns),
	})
	p.controller.Store(ctrl)
	defer p.controller.Store(nil)
	catalog := volumeops.NewCatalog()
	agentConns.Connected = func(client string) { ctrl.AgentConnected(client); catalog.AgentConnected(client) }
	agentConns.Changed, agentConns.Images = ctrl.RunChanged, machines.ObserveImages
	agentConns.Event, agentConns.Probed = ctrl.RecordEvent, ctrl.RecordProbe

	for _, v := range nodes {
		if !v.adopt(ctx, ctrl, p.Log) {
			return nil
		}
	}

	defer metrics.RegisterGauges(leaderGauges{nodes, clients, agentConns, ctrl}.collect)()
	vms := accelerator.Finder{
		Nomad: p.Nomad, Clients: clients, Agents: agents.KVM(agentConns), Cluster: p.Cluster, Log: p.Log.Named("accelerator"),
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { clients.Run(ctx); return nil })
	g.Go(func() error { agentConns.Run(ctx); return nil })
	changed, stop := clients.Subscribe()
	defer stop()
	g.Go(func() error {
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-changed:
				ctrl.RequeueWaiting()
				rooms.Changed()
			}
		}
	})
	scaler := autoscale.New(autoscale.Options{
		Kube: p.Kube, Nomad: p.Nomad, Cluster: p.Cluster, Pools: pools, Clients: clients, OtherJobs: otherJobs,
		Fleet: machines, Recorder: recorder, Log: p.Log.Named("autoscale"), Caches: shared,
		HasVolumes: agentConns.HasVolumes, OrphanGuard: p.Config.OrphanGuard.Duration,
		Seated: func() bool { listed, _ := ctrl.Progress(); return listed && ctrl.FollowsNomad() },
	})
	g.Go(func() error { otherJobs.Run(ctx); return nil })
	for i, v := range nodes {
		vn, o := v.config, v.views[0].kubeletOptions(ctrl, agentConns, p.Log)
		o.Config, o.NodeIP, o.Port = p.Config.Kubelet, p.NodeIP, p.Config.Kubelet.Port+i
		o.Kube, o.AsNode, o.Agents, o.Log = p.Kube, p.AsNode[vn.Name], agentConns, p.Log.Named("kubelet")
		o.HostNetwork, o.Certificate = vn.Network == translate.NetworkHost, t.certificates[vn.Name]
		o.Direct, o.LogClient = agentConns.Direct, ctrl.LogClient
		for _, other := range v.views[1:] {
			o.Others = append(o.Others, other.kubeletOptions(ctrl, agentConns, p.Log))
		}
		server, err := kubelet.New(o)
		if err != nil {
			return err
		}
		if needsKVMTest(vn) {
			vms.Pools = append(vms.Pools, accelerator.Pool{Namespace: vn.Namespace, Contains: v.pool.InCapacity})
		}
		g.Go(func() error { return v.run(ctx) })
		g.Go(func() error { return server.Run(ctx) })
	}
	g.Go(func() error { ctrl.Run(ctx); return nil })
	g.Go(func() error { vms.Run(ctx); return nil })
	prePulls := pullahead.New(machines, agentConns.Wish, recorder, p.Log.Named("burst"))
	g.Go(func() error { p.runBurst(ctx, nodes, scaler, shared, recorder, prePulls); return nil })
	g.Go(func() error { scaler.Run(ctx); return nil })
	unbound := waiting.Warner{
		Kube: p.Kube, Config: p.Config, Caches: shared, Recorder: recorder, Log: p.Log.Named("waiting"),
	}
	g.Go(func() error { unbound.Run(ctx); return nil })
	copies := p.startVolumeOps(ctx, nodes, shared, volumeops.Options{
		Clients: clients, Ledger: ledger, Dial: agentConns.DialTransfer, Recorder: recorder, Scaler: scaler,
		Site: p.Config.Site, Catalog: catalog, Connected: agentConns.IsConnected,
	})
	if !p.Config.Volumes.NoProvisioning {
		g.Go(func() error { p.reclaimNomadVolumes(ctx, shared, recorder); return nil })
		g.Go(func() error {
			hostvolumes.Run(ctx, hostvolumes.Options{
				Kube: p.Kube, Agents: agentConns, Nodes: volumeNodes, Log: p.Log.Named("volumes"), Recorder: recorder,
				Copies: copies, Site: p.Config.Site, Scaler: scaler,
				Abandoned: &abandoned.List{
					Nomad: p.Nomad, Namespace: nodes[0].config.Namespace, Cluster: p.Cluster, Connected: agentConns.IsConnected,
				},
			})
			return nil
		})
	}
	if err := g.Wait(); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// newUsage returns the Usage of all Nomad namespaces if the configuration needs that, and otherwise of those of the pods.
func (p *Provider) newUsage() *nomadclients.Usage {
	if p.Config.ReadsOtherJobs() {
		return nomadclients.NewUsage(api.AllNamespacesNamespace)
	}
	var namespaces []string
	for _, n := range p.Config.VirtualNodes {
		namespaces = append(namespaces, n.Namespace)
	}
	return nomadclients.NewUsage(namespaces...)
}

func (p *Provider) reclaimNomadVolumes(ctx context.Context, shared *caches.Caches, recorder record.EventRecorder) {
	r := nomadvolumes.Reclaimer{Kube: p.Kube, Caches: shared, Nomad: p.Nomad, Site: p.Config.Site, Recorder: recorder}
	for _, n := range p.Config.VirtualNodes {
		r.Namespaces = append(r.Namespaces, n.Namespace)
	}
	r.Run(ctx)
}

// runBurst runs the burst controller until ctx ends.
func (p *Provider) runBurst(
	ctx context.Context, nodes []*virtualNode, scaler *autoscale.Scaler, shared *caches.Caches,
	recorder record.EventRecorder, prePulls *pullahead.Asker,
) {
	o := burst.Options{
		Kube: p.Kube, AsNode: p.AsNode, Nomad: p.Nomad, Cluster: p.Cluster, Recorder: recorder, Log: p.Log.Named("burst"),
		Lease:  types.NamespacedName{Namespace: p.Config.LeaderElection.Namespace, Name: p.Config.LeaderElection.Name},
		Scaler: scaler, Site: p.Config.Site, Caches: shared, PrePulls: prePulls,
	}
	for _, v := range nodes {
		o.Nodes = append(o.Nodes, burst.Node{VirtualNode: v.config, Profile: v.pool.Profile})
	}
	burst.Run(ctx, o)
}

// region returns the Nomad region from the configuration, or else asks Nomad. It returns "" if the region is unknown.
// An empty region still works: Nomad then uses the region of the server that gets the request.
func (p *Provider) region(clients *nomadclients.Clients) string {
	if p.Config.Nomad.Region != "" {
		return p.Config.Nomad.Region
	}
	region, err := clients.Region()
	if err != nil {
		p.Log.Warn("reading Nomad's region failed", "error", err)
	}
	return region
}

// needsKVMTest reports whether nomad-kubelet must test if KVM works on the clients of a virtual node (see package
// accelerator). The test is needed if the node has a qemu runtime without a configured accelerator.
func needsKVMTest(vn config.VirtualNode) bool {
	for _, r := range vn.Runtimes {
		if _, given := r.Config["accelerator"]; r.Driver == translate.DriverQemu && !given {
			return true
		}
	}
	return false
}

// ClusterID returns the ID of a Kubernetes cluster: the first 8 characters of the UID of its kube-system namespace.
func ClusterID(ctx context.Context, kube kubernetes.Interface, log hclog.Logger) (string, error) {
	return connect.ClusterID(ctx, kube, log)
}
