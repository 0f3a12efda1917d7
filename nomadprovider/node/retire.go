package node

import (
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
)

// Kubernetes force-deletes the pods of a missing Node. So a Node that is no longer needed is first retired: it gets a
// taint and serves its remaining pods. It is deleted when it has none, or when its client is declared gone.

// closingTime is how long a Node must have had its taint before it is deleted. A pod may just be on its way.
const closingTime = 5 * time.Second

// errRemoved ends [Node.Run] for a Node that is no longer needed and no longer exists.
var errRemoved = errors.New("the node is removed")

// retired reports whether other Nodes represent this Node's clients, or its only client has left the pool.
func (n *Node) retired() bool {
	c := n.o.Client
	if c == nil {
		return n.o.Config.NodePerClient
	}
	info, gone := c.Fleet.Client(c.ID)
	return gone || c.Duplicate || info.ID != "" && !c.Pool.InPool(info)
}

// removeIfUnused deletes a retired Node as soon as that is safe, and then returns errRemoved.
func (n *Node) removeIfUnused(ctx context.Context, present *corev1.Node) error {
	closed := slices.ContainsFunc(present.Spec.Taints, func(t corev1.Taint) bool {
		return t.Key == nodelabels.TaintRetired
	})
	if !closed || n.closedAt.IsZero() {
		n.closedAt = n.o.Clock.Now()
	}
	var gone bool
	if c := n.o.Client; c != nil {
		_, gone = c.Fleet.Client(c.ID)
	}
	unused := n.retired() && n.o.Clock.Since(n.closedAt) >= closingTime && n.o.MayHavePods != nil && !n.o.MayHavePods()
	if !gone && !unused {
		return nil
	}
	err := n.o.Kube.CoreV1().Nodes().Delete(ctx, n.Name(), *metav1.NewPreconditionDeleteOptions(string(present.UID)))
	if err != nil && !apierrors.IsNotFound(err) {
		n.o.Log.Warn("deleting the retired node failed, retrying", "node", n.Name(), "error", err)
		return nil
	}
	n.o.Log.Info("deleted the retired node", "node", n.Name())
	return errRemoved
}
