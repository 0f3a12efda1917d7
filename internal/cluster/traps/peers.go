package traps

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/cnipolicy"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// Peers returns the pods on our Nodes that Cilium does not recognize in the policy of a regular pod.
func (f *Finder) Peers(ctx context.Context, pods []*corev1.Pod) (found []Trap, err error) {
	if f.Config == nil {
		return nil, nil
	}
	if f.policies == nil {
		f.policies = cnipolicy.New(f.Kube.Discovery().RESTClient())
	}
	for _, pod := range pods {
		i := slices.IndexFunc(f.Config.VirtualNodes, func(n config.VirtualNode) bool { return n.HasNode(pod.Spec.NodeName) })
		if i < 0 || !active(pod) {
			continue
		}
		m, unread := f.policies.FindPeer(ctx, pod, f.Config.VirtualNodes[i].PodRange())
		if m != nil {
			found = append(found, Trap{Object: reference("Pod", &pod.ObjectMeta), Reason: UnknownPeer,
				Found: m.Policy.String() + " " + m.Problem, Breaks: m.Breaks, Remedy: m.Fix})
		}
		if unread != nil {
			if err = unread; !apierrors.IsForbidden(err) {
				break
			}
		}
	}
	return found, err
}
