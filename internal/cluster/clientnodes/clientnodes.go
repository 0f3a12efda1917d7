// Package clientnodes runs the Nodes of a virtual node with nodePerClient. It decides which client gets which of the
// fixed names. Package node does the rest, and also deletes a Node.
package clientnodes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node"
)

// retryInterval is the delay after a failure, and between two looks for a free name.
const retryInterval = 5 * time.Second

// Pods is the part of the pod controller that a Set uses.
type Pods interface {
	MayHavePods(node string) bool
	PodsSynced() bool
	RequeueWaiting()
}

// Options configures a Set. All fields are required.
type Options struct {
	// Node has the options of the pool's Node, and Pool is that Node.
	Node   node.Options
	Pool   *node.Node
	AsNode connect.NodeClients
	Fleet  *fleet.Fleet
	Offers *room.Offers
}

// Set has the Nodes of one virtual node. It is safe for concurrent use.
type Set struct {
	Options
	names []string
	pods  Pods
	// running has the goroutines of the Nodes.
	running sync.WaitGroup

	mu    sync.RWMutex
	nodes map[string]clientNode // by name
	// unnamed has the IDs of the clients that were reported because no name is free.
	unnamed map[string]bool
}

type clientNode struct {
	*node.Node
	client string
}

// New returns a Set without Nodes.
func New(o Options) *Set {
	return &Set{
		Options: o, names: o.Node.Config.ClientNodeNames(), nodes: map[string]clientNode{}, unnamed: map[string]bool{},
	}
}

// Get returns the Node with a name, or nil if no client has it.
func (s *Set) Get(name string) *node.Node {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.nodes[name].Node
}

// Adopt reads which client has which Node. It must succeed before the pods are reconciled, and before [Set.Run].
func (s *Set) Adopt(ctx context.Context, pods Pods) error {
	s.pods = pods
	list, err := s.Node.Kube.CoreV1().Nodes().List(ctx,
		metav1.ListOptions{LabelSelector: nodelabels.VirtualNode + "=" + s.Pool.Name() + "," + nodelabels.ClientID})
	if err != nil {
		return fmt.Errorf("list the Nodes of virtual node %q: %w", s.Pool.Name(), err)
	}
	slices.SortStableFunc(list.Items, func(a, b corev1.Node) int {
		return a.CreationTimestamp.Compare(b.CreationTimestamp.Time)
	})
	for _, n := range list.Items {
		switch client := n.Labels[nodelabels.ClientID]; {
		case !slices.Contains(s.names, n.Name):
			s.Node.Log.Warn("a Node is not served: raise maxClients, or delete the Node", "name", n.Name)
		case client != "":
			s.add(n.Name, client)
		}
	}
	return nil
}

// Run keeps a Node for each client until ctx ends.
func (s *Set) Run(ctx context.Context) {
	defer s.running.Wait()
	changed, stop := s.Node.Clients.Subscribe()
	defer stop()
	s.running.Go(func() { s.runPool(ctx) })
	for _, name := range s.names {
		if n := s.Get(name); n != nil {
			s.running.Go(func() { s.run(ctx, n) })
		}
	}
	for {
		wait := retryInterval
		if s.pods.PodsSynced() {
			s.addNewClients(ctx)
		} else {
			wait = 100 * time.Millisecond
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(wait):
		}
	}
}

// runPool serves the Node of the pool while it exists. Afterwards, it only keeps its profile up to date.
func (s *Set) runPool(ctx context.Context) {
	s.serve(ctx, s.Pool)
	s.Pool.Follow(ctx)
}

func (s *Set) add(name, client string) *node.Node {
	o := s.Node
	o.Client = &node.Client{
		ID: client, Node: name, Duplicate: s.has(client), Pool: s.Pool, Fleet: s.Fleet, Offers: s.Offers,
	}
	o.AsNode, o.MayHavePods = s.AsNode[name], func() bool { return s.pods.MayHavePods(name) }
	n := node.New(o)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes[name] = clientNode{n, client}
	return n
}

func (s *Set) has(client string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, n := range s.nodes {
		if n.client == client {
			return true
		}
	}
	return false
}

// serve runs a Node until it is removed, or until it turns out to belong to somebody else.
func (s *Set) serve(ctx context.Context, n *node.Node) {
	for {
		err := n.Run(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		s.Node.Log.Error("running a Node failed", "name", n.Name(), "error", err)
		if errors.Is(err, node.ErrForeign) || !timeutil.Sleep(ctx, retryInterval) {
			return
		}
	}
}

// run serves the Node of a client, and then frees its name.
func (s *Set) run(ctx context.Context, n *node.Node) {
	if s.serve(ctx, n); ctx.Err() != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.nodes, n.Name())
}

// addNewClients gives a Node to each ready client that has none.
func (s *Set) addNewClients(ctx context.Context) {
	free, unnamed := s.names, map[string]bool{}
	for _, c := range s.Node.Clients.List() {
		if c.Status != api.NodeStatusReady || !s.Pool.InPool(c) || s.has(c.ID) {
			continue
		}
		var err error
		if free, err = s.skipUsed(ctx, free); err != nil {
			s.Node.Log.Warn("finding a name for the Node of a client failed, retrying", "error", err)
			return
		}
		if len(free) == 0 {
			if unnamed[c.ID] = true; !s.unnamed[c.ID] {
				s.Node.Log.Error("a client gets no Node: raise maxClients", "client", c.Name, "maxClients", len(s.names))
			}
			continue
		}
		n := s.add(free[0], c.ID)
		s.Node.Log.Info("adding a Node", "name", n.Name(), "client", c.Name)
		s.running.Go(func() { s.run(ctx, n) })
		s.pods.RequeueWaiting()
	}
	s.unnamed = unnamed
}

// skipUsed removes names from the start of the list until the first is free: it has no Node, and no pods.
func (s *Set) skipUsed(ctx context.Context, names []string) ([]string, error) {
	for ; len(names) > 0; names = names[1:] {
		if s.Get(names[0]) != nil || s.pods.MayHavePods(names[0]) {
			continue
		}
		_, err := s.Node.Kube.CoreV1().Nodes().Get(ctx, names[0], metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			break
		} else if err != nil {
			return nil, err
		}
	}
	return names, nil
}
