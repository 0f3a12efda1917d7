package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	consulapi "github.com/hashicorp/consul/api"
	"github.com/hashicorp/go-hclog"
	nomadapi "github.com/hashicorp/nomad/api"
	"golang.org/x/sys/unix"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nftwatch"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/ownnetwork"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/cniconf"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/guard"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/overlay"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/peers"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

const (
	// checkInterval is how often the agent checks the device, the routes and the firewall rules. This periodic check
	// finds changes that cause no event, such as changes by iptables-legacy.
	checkInterval = 10 * time.Second
	// rulesInterval is the minimum time between two checks of the firewall rules. kube-proxy can write rules many times
	// a second, and each check starts several processes.
	rulesInterval = time.Second
	peersFile     = "peers.json"
	rulesFile     = "rules.json"
	storeDir      = "ipam"
	lockFile      = "agent.lock"
)

// Agent is the agent of one node. Set the exported fields, then call Run once.
type Agent struct {
	Config *Config
	// Consul is nil if the records are in Kubernetes.
	Consul *consulapi.Client
	// Nomad is optional. Without it, the agent does not release the addresses of pods that ended without a CNI DEL
	// call.
	Nomad *nomadapi.Client
	// Kube reads this machine's Node object and the NetworkPolicies. It is set only if the configuration has node.name,
	// networkPolicies or kubernetes.recordsNamespace.
	Kube    kubernetes.Interface
	Version string
	Log     hclog.Logger

	id       fabric.ID
	keyPath  string
	endpoint netip.Addr
	registry *registry.Registry
	store    *ipam.Store // nil on a Kubernetes node
	guard    *guard.Guard
	metrics  *metrics
	consul   health

	claims  chan claimResult
	lists   chan registry.List
	pods    chan fabric.Pods
	vms     chan vmaddress.Records
	servers chan ownnetwork.Servers

	// The following channels wake a goroutine. The value is the reason, for the log.

	// networkChanged signals that the overlay device or its routes have changed.
	networkChanged chan string
	// rulesChanged signals that some program on this machine has changed a table with our rules.
	rulesChanged chan string
	// rulesDrifted signals that the agent's own firewall rules are missing or wrong.
	rulesDrifted chan string
	// claimSoon makes the agent reserve the node's addresses in the store again, without waiting for claimInterval.
	claimSoon chan string
	// addressAssigned signals that a pod got an address.
	addressAssigned chan string
	// policiesChanged wakes the enforcer of NetworkPolicies.
	policiesChanged chan string

	// idAssumed is true if the agent's node ID comes from the peers file, because Nomad was down when the agent
	// started. verifyNomadID checks this ID later.
	idAssumed bool
	// nodeCIDRs holds the IPv4 ranges from the Node's spec.podCIDRs. The pointer is nil until the API server answers.
	nodeCIDRs atomic.Pointer[[]netip.Prefix]
	readiness clientState
	// policyErr points to the result of the last reconcile of NetworkPolicies. A nil pointer means that no reconcile
	// has finished yet.
	policyErr atomic.Pointer[error]
	// clusterDNS has the fabric's name servers, for the enforcement of NetworkPolicies.
	clusterDNS atomic.Pointer[[]netip.Addr]
	// overlayAddress is that of this machine, for the enforcer.
	overlayAddress publishedAddress
	// vmAddresses has the result of localVMs.
	vmAddresses atomic.Pointer[map[string]netip.Addr]

	// pathMTU is the lowest MTU that the path to the relay has had. Only the goroutine of Agent.claim uses it.
	pathMTU int
	// lastClaim has the ranges of that goroutine's last successful claim.
	lastClaim []netip.Prefix

	// Only the goroutine that runs Agent.loop uses the following fields.

	state peers.State
	// saved is what the agent has last written to the peers file.
	saved     peers.State
	backend   overlay.Backend
	device    string // the name of the backend's device
	stopWatch context.CancelFunc
	// stopPods ends the watch of the pods' addresses. It is nil if there is no watch.
	stopPods context.CancelFunc
	view     peers.View
	list     *registry.List
	// recheckAt is when to check again whether the peers that vanished from the store can be removed. Zero means that
	// no check is due.
	recheckAt   time.Time
	rejected    map[fabric.ID]string
	refusedPods map[netip.Addr]string
	fenced      string
	problems    map[string]string
	nameServer  nameServer

	// snapshot is the latest copy of the main loop's state. Status requests read it.
	snapshot atomic.Pointer[snapshot]
}

// Run runs the agent until ctx ends. It returns early if the machine lacks a requirement, or if the
// node's ID has changed. It leaves the device, routes and rules in place.
func (a *Agent) Run(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	// The next steps can wait for Nomad, for the API server, or for another agent.
	file := filepath.Join(a.Config.StateDir, peersFile)
	if last, _ := peers.Load(file, a.Config.Fabric, peers.LastID(file)); last != nil {
		a.setUnreachable(last.Settings)
	}
	if err := a.prepare(ctx); err != nil {
		return err
	}
	lock, err := a.lock(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := a.serve(ctx); err != nil {
		return err
	}
	known, err := peers.Load(file, a.Config.Fabric, a.id)
	switch {
	case err != nil:
		a.Log.Error("reading the peers file failed", "error", err)
	case known != nil:
		a.state = *known
		a.view.Start(known.Peers)
		a.findLocalVMs() // before the enforcer closes the addresses that it does not know
		a.Log.Info("using the peers file until "+a.storeName()+" answers", "peers", len(known.Peers))
		a.confirmDevice(ctx)
		a.setupBackend(ctx)
	}
	a.configureDNS(ctx)
	// A check runs several programs. So it ignores the other tables, which change with each pod and each Service.
	changed := func(what string) { notify(a.rulesChanged, what) }
	if err := nftwatch.Tables(ctx, a.Log, changed, guard.Table, "filter"); err != nil {
		return err
	}
	go a.watchRules(ctx)
	if a.store != nil {
		if err := errors.Join(a.watchStore(ctx), a.startPolicies(ctx)); err != nil {
			return err
		}
	}
	if a.Config.Node.Name != "" {
		a.watchKubernetesNode(ctx, stop)
	}
	go a.claim(ctx, a.state.Own)
	w := &registry.Watcher{
		Registry: a.registry, Self: a.id, Parts: a.Config.Watch.Parts, Health: a.setConsulHealth,
		Handle: func(l registry.List) {
			select {
			case a.lists <- l:
			case <-ctx.Done():
			}
		},
		HandleVMs: func(records vmaddress.Records) {
			select {
			case a.vms <- records:
			case <-ctx.Done():
			}
		},
	}
	go w.Run(ctx)
	if a.store != nil && a.Nomad != nil {
		go func() {
			if err := a.verifyNomadID(ctx); err != nil {
				stop(err)
				return
			}
			if err := a.serveReport(ctx); err != nil {
				a.Log.Error("cannot report the client's readiness to nomad-kubelet", "error", err)
			}
			go a.watchClient(ctx)
			go a.checkReadiness(ctx)
			go a.writeOwnMeta(ctx)
			a.collectAddresses(ctx)
		}()
	}
	a.loop(ctx)
	a.Log.Info("stopping; leaving device, routes and rules in place")
	if err := context.Cause(ctx); errors.Is(err, errClientReplaced) || errors.Is(err, errNodeReplaced) {
		return err
	}
	return nil
}

// lock locks the state directory, and waits if another agent holds the lock. During an upgrade, the previous agent may
// still be stopping.
func (a *Agent) lock(ctx context.Context) (*os.File, error) {
	if err := os.MkdirAll(a.Config.StateDir, 0o755); err != nil {
		return nil, fmt.Errorf("stateDir: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(a.Config.StateDir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("stateDir: %w", err)
	}
	locked := make(chan error, 1)
	go func() { locked <- unix.Flock(int(f.Fd()), unix.LOCK_EX) }()
	select {
	case err = <-locked:
	case <-time.After(time.Second):
		a.Log.Info("waiting for another agent to stop", "lock", f.Name())
		select {
		case err = <-locked:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return f, nil
}

// notify wakes the receiver of c, and never blocks. The channel must have a buffer of one.
func notify(c chan string, reason string) {
	select {
	case c <- reason:
	default: // a wake-up is already pending
	}
}

func (a *Agent) loop(ctx context.Context) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	a.reconcile(ctx, true)
	for {
		verifyRules := false
		select {
		case <-ctx.Done():
			return
		case c := <-a.claims:
			a.handleClaim(ctx, c)
		case l := <-a.lists:
			a.handleList(l)
		case a.state.Pods = <-a.pods:
		case a.state.VMs = <-a.vms:
		case a.state.Servers = <-a.servers:
		case reason := <-a.networkChanged:
			a.Log.Debug("checking the network", "reason", reason)
		case reason := <-a.rulesDrifted:
			a.Log.Debug("checking the rules", "reason", reason)
			verifyRules = true
		case <-a.addressAssigned:
			a.countAddresses()
			a.setProblem("addresses of VMs", a.grantVMs())
			continue
		case <-a.recheckTimer():
		case <-tick.C:
		}
		a.reconcile(ctx, verifyRules)
	}
}

// watchRules checks the agent's firewall rules periodically, and whenever a program changes their tables. If the agent's
// rules are wrong, watchRules wakes the main loop, which fixes them. The check has its own goroutine because it is
// slow: in the main loop, it would delay the setup of new peers.
func (a *Agent) watchRules(ctx context.Context) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.rulesChanged:
		case <-tick.C:
		}
		drift, err := a.guard.Drift(ctx)
		switch {
		case err != nil && ctx.Err() == nil:
			notify(a.rulesDrifted, err.Error())
		case len(drift) > 0:
			notify(a.rulesDrifted, drift[0])
		}
		timeutil.Sleep(ctx, rulesInterval)
	}
}

// recheckTimer returns a channel that fires at recheckAt. It returns nil if recheckAt is zero.
func (a *Agent) recheckTimer() <-chan time.Time {
	if a.recheckAt.IsZero() {
		return nil
	}
	return time.After(time.Until(a.recheckAt))
}

// handleList stores a new list of nodes. If this node is missing from the list, the agent publishes its record again.
func (a *Agent) handleList(l registry.List) {
	a.list = &l
	if a.Config.Kubernetes.HasRecords() {
		a.forgetReplacedNodes(l)
		if own, found := l.Nodes[a.id]; found && !own.Equal(a.state.Own) {
			notify(a.claimSoon, "own record is outdated") // as after a restore of etcd
		}
	}
	if l.Incomplete != nil {
		a.Log.Warn("the list of nodes is incomplete, not removing nodes", "reason", l.Incomplete)
		if _, own := l.Nodes[a.id]; !own {
			notify(a.claimSoon, recordMissing)
		}
	}
}

// handleClaim handles the result of an attempt to reserve the node's addresses in the store. After a success, it
// updates the overlay backend and the DNS server. On a Nomad client, it also updates the bridge and the CNI
// configuration.
func (a *Agent) handleClaim(ctx context.Context, c claimResult) {
	switch {
	case errors.Is(c.err, fabric.ErrOwned):
		a.fence(c.err.Error())
		return
	case c.err != nil:
		a.setProblem("claim", c.err)
		return
	}
	a.setProblem("claim", nil)
	a.setProblem("blocks", c.shortage)
	s, own := a.state.Settings, a.state.Own
	c.settings.NodeDevice = cmp.Or(c.settings.NodeDevice, s.NodeDevice) // an earlier release or a restore drops the key
	a.state.Settings, a.state.Own = c.settings, c.own
	if a.backend == nil || s.Backend != c.settings.Backend || s.VNI != c.settings.VNI || s.Port != c.settings.Port ||
		own.Host != c.own.Host || own.Endpoint != c.own.Endpoint || own.MTU != c.own.MTU {
		a.setupBackend(ctx)
	}
	a.configureDNS(ctx)
	if a.store == nil {
		a.fence("")
		return
	}
	if a.Config.Kubernetes.HasRecords() {
		a.readiness.setAddresses(c.own)
	}
	a.ensureBridge() // before a pod can get an address
	file := filepath.Join(a.Config.CNI.ConfigDir, cniconf.Network+".conflist")
	written, err := cniconf.Write(file, cniconf.Config{
		Bridge: a.Config.CNI.Bridge, MAC: a.bridgeMAC(), MTU: c.own.MTU, Blocks: c.own.CIDRs,
		DataDir: a.store.Dir(), HostPorts: a.Config.CNI.HostPorts, NetworkPolicies: a.Config.NetworkPolicies,
	})
	a.setProblem("cni", err)
	if err == nil {
		// Resume assigning addresses to pods. Do this only after writing the CNI configuration, because the previous
		// configuration may list addresses that now belong to another node.
		a.fence("")
	}
	a.readiness.set(err == nil && a.fenced == "")
	if written {
		a.Log.Info("wrote CNI configuration; a running Nomad client detects a new network after SIGHUP",
			"file", file, "blocks", c.own.CIDRs)
	}
}

// fence stops this node from assigning addresses to new pods, for the given reason. Call it with an empty reason to
// resume.
//
// The netbridge agent calls fence if the store has given this node's addresses to another node.
func (a *Agent) fence(reason string) {
	if a.store != nil {
		a.setProblem("fence", a.store.Fence(reason))
	}
	if reason != "" && a.fenced != reason {
		a.Log.Error("address allocation stopped", "reason", reason)
	}
	if reason == "" && a.fenced != "" {
		a.Log.Info("address allocation resumed")
	}
	a.fenced = reason
	if reason != "" {
		a.readiness.set(false)
	}
	a.metrics.fenced.Set(b2f(reason != ""))
}

// prepare determines the node's ID and its endpoint address, and initializes the agent's unexported fields.
func (a *Agent) prepare(ctx context.Context) error {
	var err error
	c := a.Config
	name := c.Node.ID
	last := peers.LastID(filepath.Join(c.StateDir, peersFile))
	if name == "" {
		if a.Config.Node.Name != "" {
			name, err = a.findNodeUID(ctx, last)
		} else {
			name, err = a.findNomadID(ctx, last)
		}
		if err != nil {
			return err
		}
	}
	a.id = fabric.ID(c.Node.Kind + "/" + name)
	if err := a.id.Validate(); err != nil {
		return fmt.Errorf("node.id: %w", err)
	}
	a.keyPath = keyPath(c.StateDir, a.id, last)
	if a.endpoint, err = Endpoint(c.Node.Endpoint); err != nil {
		return err
	}
	if c.Node.Kind == fabric.KindNomad {
		if a.store, err = ipam.Open(filepath.Join(c.StateDir, storeDir)); err != nil {
			return err
		}
	}
	if a.guard, err = guard.New(filepath.Join(c.StateDir, rulesFile), a.Log.Named("guard")); err != nil {
		return err
	}
	a.registry = registry.New(a.Consul, c.Fabric)
	if c.Kubernetes.HasRecords() {
		a.registry = registry.InKubernetes(a.Kube, c.Kubernetes.RecordsNamespace, c.Fabric)
	}
	a.metrics = newMetrics()
	a.claims, a.lists = make(chan claimResult), make(chan registry.List)
	a.pods, a.servers = make(chan fabric.Pods), make(chan ownnetwork.Servers)
	a.vms = make(chan vmaddress.Records)
	for _, c := range []*chan string{
		&a.networkChanged, &a.rulesChanged, &a.rulesDrifted, &a.claimSoon, &a.addressAssigned, &a.policiesChanged,
	} {
		*c = make(chan string, 1)
	}
	a.problems = map[string]string{}
	a.state.Fabric, a.state.ID = c.Fabric, a.id
	a.Log.Info("starting", "version", a.Version, "node", a.id, "endpoint", a.endpoint, "fabric", c.Fabric)
	return nil
}
