package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	vknode "github.com/virtual-kubelet/virtual-kubelet/node"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/retry"
)

// Run registers the Node and keeps it up to date until ctx ends. It returns an
// error if the Node cannot be registered or belongs to another kubelet. With nodePerClient, it also returns nil when
// the Node is removed; see retire.go.
func (n *Node) Run(ctx context.Context) error {
	if err := n.run(ctx); !errors.Is(err, errRemoved) {
		return err
	}
	return nil
}

func (n *Node) run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if n.o.Client != nil && !n.awaitClients(ctx) {
		return ctx.Err()
	}
	if err := n.adopt(ctx); err != nil {
		return err
	}
	n.poll(ctx)
	ctrl, err := vknode.NewNodeController(n, n.buildNew(), n.o.Kube.CoreV1().Nodes(),
		vknode.WithNodeEnableLeaseV1(n.o.AsNode.CoordinationV1().Leases(corev1.NamespaceNodeLease), leaseSeconds),
		vknode.WithNodeStatusUpdateInterval(statusInterval),
		vknode.WithNodePingInterval(nodePing),
		vknode.WithNodePingTimeout(nodePingTimeout),
		vknode.WithNodeStatusUpdateErrorHandler(n.statusError),
	)
	if err != nil {
		return fmt.Errorf("create the controller of node %q: %w", n.Name(), err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.loop(ctx, cancel, ctrl.Ready())
	}()
	err = ctrl.Run(ctx)
	cause := context.Cause(ctx)
	cancel(nil)
	<-done
	switch {
	case cause != nil && cause != context.Canceled:
		return cause
	case err != nil && cause == nil:
		return fmt.Errorf("register node %q: %w", n.Name(), err)
	}
	return err
}

// awaitClients waits until Nomad has answered. Before that, the Node of a client would lose its labels and taints. If
// Nomad stays unreachable, the Lease of the Node expires. It returns false if ctx ends.
func (n *Node) awaitClients(ctx context.Context) bool {
	changed, stop := n.o.Clients.Subscribe()
	defer stop()
	for {
		if ok, _, _ := n.o.Clients.Healthy(); ok {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-changed:
		}
	}
}

// adopt reads the existing Node, if any. It keeps the Node's capacity and conditions, so that a restart does not change
// them. It returns an error if the Node belongs to another kubelet.
func (n *Node) adopt(ctx context.Context) error {
	old, err := n.o.Kube.CoreV1().Nodes().Get(ctx, n.Name(), metav1.GetOptions{})
	if apierrors.IsNotFound(err) && n.retired() {
		return errRemoved
	}
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read node %q: %w", n.Name(), err)
	}
	if err := n.checkOwner(old); err != nil {
		return err
	}
	// Virtual Kubelet's first update replaces the list of our taints. A dropped one would then count as foreign, and stay.
	if err := n.restoreSpec(ctx, old); err != nil {
		n.o.Log.Warn("setting the node's taints and provider ID failed, retrying", "node", n.Name(), "error", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.adopted, n.lastLabels = old.Status.DeepCopy(), old.Labels
	n.conditions = old.Status.DeepCopy().Conditions
	for _, c := range old.Status.Conditions {
		if c.Type == corev1.NodeReady {
			n.readiness.ready = c.Status == corev1.ConditionTrue
		}
	}
	return nil
}

// loop publishes the Node when its inputs change.
func (n *Node) loop(ctx context.Context, stop context.CancelCauseFunc, registered <-chan struct{}) {
	select {
	case <-ctx.Done():
		return
	case <-registered:
	}
	object, lister := n.watch(ctx)
	changed, unsubscribe := n.o.Clients.Subscribe()
	defer unsubscribe()
	tick := n.o.Clock.NewTicker(refreshInterval)
	defer tick.Stop()
	due := n.o.Clock.NewTimer(0)
	defer due.Stop()
	wasOK, _, _ := n.o.Clients.Healthy()
	pending := true
	var offered <-chan struct{}
	if c := n.o.Client; c != nil {
		offered = c.Offers.Changed(c.Node)
	}
	repair := func() bool {
		err := n.repair(ctx, lister)
		if err != nil {
			stop(err)
		}
		return err == nil
	}
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			ok, _, _ := n.o.Clients.Healthy()
			if ok != wasOK {
				wasOK = ok
				due.Reset(0)
			} else if !pending {
				due.Reset(debounce)
			}
			pending = true
			if n.o.Client != nil { // the taint of a drained client must be there before the pods' replacements
				repair()
			}
			continue
		case <-object:
			repair()
			continue
		case <-n.retaint:
			repair()
			continue
		case <-offered:
		case <-tick.C():
			if !repair() {
				return
			}
			n.poll(ctx)
		case <-due.C():
			pending = false
			n.poll(ctx)
		}
		if recheck := n.publish(lister); recheck > 0 && !pending {
			due.Reset(recheck)
		}
	}
}

// publish builds the Node and, if an update is needed, queues it for Virtual Kubelet. It returns how soon to call
// publish again, or 0 if there is no need.
func (n *Node) publish(lister corelisters.NodeLister) time.Duration {
	node, recheck := n.build()
	present, err := lister.Get(n.Name())
	last := n.lastPublished
	if last == nil || len(last.Labels) != len(node.Labels) || !sameNode(last, node) ||
		err != nil || !sameNode(present, node) {
		n.lastPublished = node
		n.enqueue(node.DeepCopy())
	}
	return recheck
}

// sameNode reports whether the existing Node already has the desired labels and status. It ignores timestamps.
func sameNode(have, want *corev1.Node) bool {
	for k, v := range want.Labels {
		if have.Labels[k] != v {
			return false
		}
	}
	byType := map[corev1.NodeConditionType]corev1.NodeCondition{}
	for _, c := range have.Status.Conditions {
		byType[c.Type] = c
	}
	for _, c := range want.Status.Conditions {
		h := byType[c.Type]
		if h.Status != c.Status || h.Reason != c.Reason || h.Message != c.Message {
			return false
		}
	}
	return equality.Semantic.DeepEqual(have.Status.Capacity, want.Status.Capacity) &&
		equality.Semantic.DeepEqual(have.Status.Allocatable, want.Status.Allocatable) &&
		equality.Semantic.DeepEqual(have.Status.Addresses, want.Status.Addresses) &&
		equality.Semantic.DeepEqual(have.Status.Images, want.Status.Images) &&
		have.Status.NodeInfo == want.Status.NodeInfo &&
		have.Status.DaemonEndpoints == want.Status.DaemonEndpoints
}

// watch watches this Node in the API server. The channel gets a value after
// each change.
func (n *Node) watch(ctx context.Context) (<-chan struct{}, corelisters.NodeLister) {
	factory := informers.NewSharedInformerFactoryWithOptions(n.o.Kube, 0,
		informers.WithTweakListOptions(func(o *metav1.ListOptions) {
			o.FieldSelector = fields.OneTermEqualSelector(metav1.ObjectNameField, n.Name()).String()
		}))
	nodes := factory.Core().V1().Nodes()
	ch := make(chan struct{}, 1)
	notify := func() {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
	_, err := nodes.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(any) { notify() },
		UpdateFunc: func(any, any) { notify() },
		DeleteFunc: func(any) { notify() },
	})
	if err != nil { // only for a stopped informer
		n.o.Log.Error("watching the node failed", "node", n.Name(), "error", err)
	}
	factory.Start(ctx.Done())
	factory.WaitForCacheSync(ctx.Done())
	return ch, nodes.Lister()
}

// repair recreates the Node if somebody deleted it, and restores its configured
// taints. It returns an error if the Node now belongs to another kubelet, or is removed.
func (n *Node) repair(ctx context.Context, lister corelisters.NodeLister) error {
	present, err := lister.Get(n.Name())
	if apierrors.IsNotFound(err) {
		if err := n.recreate(ctx); errors.Is(err, errRemoved) {
			return err
		} else if err != nil {
			n.o.Log.Warn("recreating the deleted node failed, retrying", "node", n.Name(), "error", err)
		}
		return nil
	}
	if err != nil {
		return nil
	}
	if err := n.checkOwner(present); err != nil {
		return err
	}
	if err := n.restoreSpec(ctx, present); err != nil {
		n.o.Log.Warn("setting the node's taints and provider ID failed, retrying", "node", n.Name(), "error", err)
	}
	return n.removeIfUnused(ctx, present)
}

// buildNew returns the Node with its spec, as it is created.
func (n *Node) buildNew() *corev1.Node {
	node, _ := n.build()
	node.Spec.Taints, node.Spec.ProviderID = n.wantedTaints(), n.providerID()
	node.Annotations[annotationTaints] = taintNames(node.Spec.Taints)
	return node
}

// recreate creates the Node with its full status.
func (n *Node) recreate(ctx context.Context) error {
	if n.retired() {
		return errRemoved
	}
	node := n.buildNew()
	_, err := n.o.Kube.CoreV1().Nodes().Create(ctx, node.DeepCopy(), metav1.CreateOptions{})
	switch {
	case apierrors.IsAlreadyExists(err):
		return nil
	case err != nil:
		return fmt.Errorf("create node %q: %w", n.Name(), err)
	}
	n.o.Log.Info("recreated the deleted node", "node", n.Name())
	n.enqueue(node)
	return nil
}

// statusError handles an error of a status update. Virtual Kubelet calls it.
func (n *Node) statusError(ctx context.Context, err error) error {
	if apierrors.IsNotFound(err) {
		return n.recreate(ctx)
	}
	return err
}

// restoreSpec patches the Node if its taints differ from the configured ones, or if it has no provider ID. The patch
// includes the resource version, so that it cannot overwrite a concurrent change.
func (n *Node) restoreSpec(ctx context.Context, present *corev1.Node) error {
	nodes := n.o.Kube.CoreV1().Nodes()
	first := true
	return retry.RetryOnConflict(retry.DefaultRetry, func() error {
		if !first {
			var err error
			if present, err = nodes.Get(ctx, n.Name(), metav1.GetOptions{}); err != nil {
				return err
			}
		}
		first = false
		own := n.wantedTaints()
		want := mergeTaints(present.Spec.Taints, own, present.Annotations[annotationTaints])
		names := taintNames(own)
		if sameTaints(present.Spec.Taints, want) && present.Annotations[annotationTaints] == names &&
			present.Spec.ProviderID != "" {
			return nil
		}
		patch, err := json.Marshal(map[string]any{
			"metadata": map[string]any{
				"resourceVersion": present.ResourceVersion,
				"annotations":     map[string]string{annotationTaints: names},
			},
			"spec": map[string]any{"taints": want, "providerID": cmp.Or(present.Spec.ProviderID, n.providerID())},
		})
		if err != nil {
			return err
		}
		_, err = nodes.Patch(ctx, n.Name(), types.MergePatchType, patch, metav1.PatchOptions{})
		return err
	})
}
