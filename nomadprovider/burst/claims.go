package burst

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// checkClaim checks that a pod can burst with the claim of one of its volumes. kube-scheduler would accept many claims
// that no Nomad client can mount.
func checkClaim(volume string, s claimcheck.Storage, access translate.HostAccess, own site.Name) *refusal {
	err := s.Judge(own, access).Unmountable
	if s.Kind() == claimcheck.HostPath {
		err = errors.New("its data is in a path of a node")
	}
	switch {
	case err != nil:
		r := refuse("unsupported", "spec.volumes[%s]: %v", volume, claimcheck.Unmountable(err, own))
		r.retry = s.Volume == nil || s.Kind() == claimcheck.Shared && s.Driver == nil // these objects can still appear
		return r
	case s.Kind() == claimcheck.Unknown:
		return refuseForNow("claim", "spec.volumes[%s]: the claim is not bound", volume)
	case s.Kind() == claimcheck.Shared && !s.BothSides():
		return refuse("unsupported", "spec.volumes[%s]: a claim with the access modes %v never bursts, because a regular "+
			"node could write to it at the same time: use ReadWriteMany, or only ReadOnlyMany", volume, s.Claim.Spec.AccessModes)
	}
	return nil
}

// claimsFollow reports whether the replacement of a burst pod can use its claims on every regular node. An eviction
// depends on that, so it asks the API server. The claims do not change while the pod has them, so it asks only once.
func (c *controller) claimsFollow(ctx context.Context, pod *corev1.Pod) (bool, error) {
	for _, v := range pod.Spec.Volumes {
		name := translate.ClaimName(pod, &v)
		if name == "" {
			continue
		}
		key := string(pod.UID) + name
		follows, known := c.claims.Get(key)
		if !known {
			s, err := claimcheck.Reader{Kube: c.Kube}.Get(ctx, pod.Namespace, name)
			if err != nil && !apierrors.IsNotFound(err) {
				return false, fmt.Errorf("read claim %s/%s: %w", pod.Namespace, name, err)
			}
			// A placeholder has no claims, so it would ignore the node affinity of a volume.
			follows = err == nil && s.BothSides() && s.Volume != nil && s.Volume.Spec.NodeAffinity == nil
			c.claims.Set(key, follows, time.Hour)
		}
		if !follows.(bool) {
			return false, nil
		}
	}
	return true, nil
}
