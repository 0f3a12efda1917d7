// Package agents connects nomad-kubelet to the agents (package agent) on all Nomad clients.
package agents

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"github.com/hashicorp/yamux"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/clientmeta"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

const (
	// retryPause is the pause before the next try to connect to an agent.
	retryPause = time.Second
	// connectTimeout is how long a request waits for a restarting agent.
	connectTimeout = 10 * time.Second
)

// Agents keeps one connection to the agent of each Nomad client. It also writes the agent's protocol version into the
// client's metadata ([translate.AgentMeta]). A job constraint on that metadata keeps pods off clients whose agent is
// missing or too old. The same goes for the problems of package readiness.
type Agents struct {
	// Connected, if set, is called with the client's ID after each new connection.
	Connected func(client string)
	// Changed is called when the state of a pod's container has changed. It is required.
	Changed func(pod types.UID)
	// Event is called for each event of a container. It is required.
	Event func(pod types.UID, container string, e agentapi.Event)
	// Probed is called after each probe attempt. It is required.
	Probed func(pod types.UID, attempt agentapi.Attempt)
	// Images, if set, is called with the images of a client after each change.
	Images func(client string, images imageapi.Inventory)
	// Direct, if set, accepts the direct connections of agents.
	Direct *dialback.Listener
	// PodNetwork is the zero value if no pod uses netbridge.
	PodNetwork clientmeta.PodNetwork
	// LANs has the devices that the agents look for.
	LANs clientmeta.LANs

	nomad   *api.Client
	config  config.Nomad
	clients *nomadclients.Clients
	log     hclog.Logger

	mu          sync.Mutex
	connections map[string]*connection // by client ID
	// changed is a channel that signals an added or removed connection. notifyLocked closes it and makes a new one.
	changed chan struct{}
	// runs holds the state of each container, by client ID and container name. The entries remain when an agent
	// disconnects; see forgetRuns.
	runs map[string]map[string]agentapi.Run
	// reservations has the same keys as runs.
	reservations map[string]reservations
	// direct maps a client ID to its direct *connection.
	direct sync.Map
}

type connection struct {
	http    *http.Client
	version agentapi.Version
	// close ends the connection. [Agents.stayConnected] then opens a new one.
	close  func() error
	closed <-chan struct{}
	// drivers is the value for [podmount.Meta], or nil until the agent has reported it.
	drivers atomic.Pointer[string]
	// report is nil for an agent of an earlier release.
	report atomic.Pointer[readiness.Report]
	gpus   gpuCheck
}

// newConnection starts a session on conn.
func newConnection(conn net.Conn) (*connection, error) {
	session, err := yamux.Client(conn, agentapi.SessionConfig())
	if err != nil {
		return nil, err
	}
	return &connection{close: session.Close, closed: session.CloseChan(), http: &http.Client{Transport: &http.Transport{
		DialContext: func(context.Context, string, string) (net.Conn, error) { return session.Open() },
	}}}, nil
}

// New returns Agents without connections. Call Run to connect.
func New(nomad *api.Client, cfg config.Nomad, clients *nomadclients.Clients, log hclog.Logger) *Agents {
	return &Agents{
		nomad: nomad, config: cfg, clients: clients, log: log,
		connections: map[string]*connection{}, changed: make(chan struct{}), runs: map[string]map[string]agentapi.Run{},
		reservations: map[string]reservations{},
	}
}

// Run connects to all agents, and reconnects when necessary, until ctx ends.
func (a *Agents) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	lists := make(chan []*api.AllocationListStub)
	wg.Go(func() { a.list(ctx, agentapi.Namespace, agentapi.Job, retryPause, lists) })
	netbridges, proxies := make(chan []*api.AllocationListStub), make(chan []*api.AllocationListStub)
	if a.PodNetwork.Used() { // a set-up by hand can lack these jobs, or the right to read them
		wg.Go(func() { a.list(ctx, readiness.Namespace, readiness.NetbridgeJob, metaRetryPause, netbridges) })
		wg.Go(func() { a.list(ctx, readiness.Namespace, readiness.KubeProxyJob, metaRetryPause, proxies) })
	}
	clients, stop := a.clients.Subscribe()
	defer stop()
	connecting := map[string]context.CancelFunc{} // by allocation ID
	defer func() {
		for _, cancel := range connecting {
			cancel()
		}
	}()
	assigned := map[string]bool{} // the IDs of clients on which an agent runs or should run
	meta := &metaWriter{Agents: a, assigned: assigned, failures: clientmeta.Failures{}}
	listed := false
	for {
		changed := a.change()
		a.forgetRuns(assigned)
		var retry <-chan time.Time
		if listed && !meta.update(ctx) {
			retry = time.After(metaRetryPause)
		}
		select {
		case <-ctx.Done():
			return
		case <-clients:
		case <-changed:
		case <-retry:
		case allocs := <-netbridges:
			meta.failures.Set(readiness.NetbridgeJob, allocs)
		case allocs := <-proxies:
			meta.failures.Set(readiness.KubeProxyJob, allocs)
		case allocs := <-lists:
			meta.failures.Set(agentapi.Job, allocs)
			listed = true
			clear(assigned)
			current := map[string]bool{}
			for _, alloc := range allocs {
				assigned[alloc.NodeID] = assigned[alloc.NodeID] || alloc.DesiredStatus == api.AllocDesiredStatusRun
				current[alloc.ID] = mayAnswer(alloc, connecting[alloc.ID] != nil)
				if current[alloc.ID] && connecting[alloc.ID] == nil {
					allocCtx, cancel := context.WithCancel(ctx)
					connecting[alloc.ID] = cancel
					wg.Go(func() { a.stayConnected(allocCtx, alloc) })
				}
			}
			for id, cancel := range connecting {
				if !current[id] {
					cancel()
					delete(connecting, id)
				}
			}
		}
	}
}

// mayAnswer reports whether an agent is worth connecting to. seen is true if it is known to have run.
//
// A pending agent can run. If a server stalls, a client's report of a restart can arrive after that of the next start,
// and the client does not repeat the latter. Only the first start is awaited: a request during it can make Nomad 1.6.3
// refuse all later ones with "not started yet".
func mayAnswer(alloc *api.AllocationListStub, seen bool) bool {
	task := alloc.TaskStates[agentapi.Task]
	started := seen || task != nil && !task.StartedAt.IsZero()
	return alloc.ClientStatus == api.AllocClientStatusRunning ||
		alloc.ClientStatus == api.AllocClientStatusPending && started
}

// list sends the allocations of a Nomad job to the channel: once at first, and again after each change.
func (a *Agents) list(
	ctx context.Context, namespace, job string, pause time.Duration, to chan<- []*api.AllocationListStub,
) {
	q := &api.QueryOptions{Namespace: namespace}
	for ctx.Err() == nil {
		allocs, meta, err := a.nomad.Jobs().Allocations(job, false, q.WithContext(ctx))
		if err != nil {
			a.log.Debug("listing allocations failed, retrying", "job", job, "error", err)
			q.WaitIndex = 0
			timeutil.Sleep(ctx, pause)
			continue
		}
		q.WaitIndex = meta.LastIndex
		select {
		case to <- allocs:
		case <-ctx.Done():
		}
		if len(allocs) == 0 {
			timeutil.Sleep(ctx, pause) // limit the rate: if the job does not exist, the query wakes up for every allocation
		}
	}
}

// stayConnected keeps a connection to an agent open until ctx ends. It reconnects after each failure.
func (a *Agents) stayConnected(ctx context.Context, alloc *api.AllocationListStub) {
	log, reported := a.log.With("client", alloc.NodeName, "allocation", alloc.ID), ""
	var direct sync.WaitGroup
	defer direct.Wait()
	if a.Direct != nil {
		direct.Go(func() { a.stayDirect(ctx, alloc.NodeID, log) })
	}
	for ctx.Err() == nil {
		err := a.connect(ctx, alloc, log)
		if ctx.Err() != nil {
			return
		}
		if text := fmt.Sprint(err); text != reported {
			log.Warn("no connection to agent, retrying", "error", err)
			reported = text
		}
		timeutil.Sleep(ctx, retryPause)
	}
}

// connect connects to an agent and returns when the connection ends. It always returns an error.
func (a *Agents) connect(ctx context.Context, alloc *api.AllocationListStub, log hclog.Logger) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nomad, err := connect.NomadForExec(a.config)
	if err != nil {
		return err
	}
	own, other := net.Pipe()
	defer own.Close()
	ended := make(chan error, 1)
	go func() {
		defer other.Close()
		var stderr bytes.Buffer
		q := (&api.QueryOptions{Namespace: agentapi.Namespace}).WithContext(ctx)
		on := &api.Allocation{ID: alloc.ID, NodeID: alloc.NodeID, Namespace: agentapi.Namespace}
		code, err := nomad.Allocations().Exec(
			ctx, on, agentapi.Task, false, agentapi.Command, other, other, &stderr, nil, q)
		if err == nil {
			err = fmt.Errorf("the agent closed the connection with exit code %d: %s", code, strings.TrimSpace(stderr.String()))
		}
		ended <- err
	}()
	c, err := newConnection(own)
	if err != nil {
		return err
	}
	defer c.close()
	if err = c.readVersion(ctx); err == nil {
		err = a.followReadiness(ctx, alloc.NodeID, c)
	}
	if err == nil {
		err = a.followRuns(ctx, alloc.NodeID, c)
	}
	if err == nil {
		log.Info("connected to agent", "version", c.version.Version)
		a.set(alloc.NodeID, c)
		defer a.unset(alloc.NodeID, c)
		go c.gpus.follow(ctx, c,
			func() []string { client, _ := a.clients.Client(alloc.NodeID); return client.GPUs.IDs },
			func() { a.mu.Lock(); defer a.mu.Unlock(); a.notifyLocked() })
		go a.followDrivers(ctx, c)
		go a.followImages(ctx, alloc.NodeID, c)
		if a.Connected != nil {
			a.Connected(alloc.NodeID)
		}
		<-c.closed
	}
	select {
	case execErr := <-ended: // more specific than err
		return execErr
	case <-time.After(retryPause):
		return errors.Join(errors.New("lost the connection to the agent"), err)
	}
}

func (c *connection) readVersion(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	body, err := c.do(ctx, http.MethodGet, agentapi.VersionPath, nil, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	return json.NewDecoder(body).Decode(&c.version)
}

func (a *Agents) set(client string, c *connection) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.connections[client] = c
	a.notifyLocked()
}

// unset removes a connection, unless a newer one has replaced it.
func (a *Agents) unset(client string, c *connection) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.connections[client] == c {
		delete(a.connections, client)
		a.notifyLocked()
	}
}

func (a *Agents) notifyLocked() {
	close(a.changed)
	a.changed = make(chan struct{})
}

// change returns a channel that is closed at the next change of the connections.
func (a *Agents) change() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.changed
}

// connection returns the connection to a client's agent, or nil if there is none. The returned channel is closed when
// any agent connects or disconnects.
func (a *Agents) connection(client string) (c *connection, changed <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.connections[client], a.changed
}
