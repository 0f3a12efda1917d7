package burst

import (
	"cmp"
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
)

// lacksOnlyRoom runs the checks whose result no new client changes.
func (c *controller) lacksOnlyRoom(ctx context.Context, pod *corev1.Pod, claims []claimcheck.Storage, node string) bool {
	n := c.node(node)
	refused := func(s claimcheck.Storage) bool { return checkClaim("", s, n.HostAccess, c.Site) != nil }
	return !isPlaceholder(pod) &&
		cmp.Or(c.checkSelected(pod, n), c.checkServices(pod, n), c.checkPolicies(pod, n), c.checkPause(pod, n)) == nil &&
		!slices.ContainsFunc(claims, refused) && c.checkCNIPolicies(ctx, pod, n) == nil
}

// followClients lets the waiting pods use a new client before their retryInterval has passed.
func (c *controller) followClients(ctx context.Context) {
	changed, stop := c.Scaler.Clients.Subscribe()
	defer stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-changed:
			timeutil.Sleep(ctx, planTTL)
			c.requeue(metav1.NamespaceAll)
		}
	}
}
