package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// A volume is a local claim with its PersistentVolume.
type volume struct {
	claim *corev1.PersistentVolumeClaim
	pv    *corev1.PersistentVolume
	// found and problem are set by [Service.inspect].
	found   volumeapi.Result
	problem error
}

func keyOf(o metav1.Object) types.NamespacedName {
	return types.NamespacedName{Namespace: o.GetNamespace(), Name: o.GetName()}
}

func (v *volume) key() types.NamespacedName { return keyOf(v.claim) }
func (v *volume) client() string            { return localpv.Client(v.pv) }
func (v *volume) handle() string            { return v.pv.Spec.CSI.VolumeHandle }

// bound looks at the PersistentVolume, because a user can name any volume in a claim.
func (v *volume) bound() bool {
	ref := v.pv.Spec.ClaimRef
	return v.claim != nil && ref != nil && ref.UID == v.claim.UID && v.claim.Spec.VolumeName == v.pv.Name
}

func (s *Service) getClaim(ctx context.Context, key types.NamespacedName) (*corev1.PersistentVolumeClaim, error) {
	claim, err := s.Kube.CoreV1().PersistentVolumeClaims(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
	if err != nil {
		return nil, fmt.Errorf("namespace %s: %w", key.Namespace, err)
	}
	return claim, nil
}

func (s *Service) volume(ctx context.Context, key types.NamespacedName) (v *volume, err error) {
	v = &volume{}
	if v.claim, err = s.getClaim(ctx, key); err != nil {
		return nil, err
	} else if v.claim.Spec.VolumeName == "" {
		return nil, fmt.Errorf("claim %s has no volume yet: it gets one with its first pod", key)
	}
	switch v.pv, err = s.Kube.CoreV1().PersistentVolumes().Get(ctx, v.claim.Spec.VolumeName, metav1.GetOptions{}); {
	case err != nil:
		return nil, err
	case !v.bound():
		return nil, fmt.Errorf("claim %s is not bound to the volume that it names", key)
	case v.client() == "":
		return nil, fmt.Errorf("claim %s is not a local claim of a Nomad client: use the tools of its storage system", key)
	case site.Of(v.pv.Labels) != s.Site:
		owner := site.Of(v.pv.Labels)
		return nil, fmt.Errorf("claim %s belongs to %s: reach it with --site=%s", key, owner.Release(), owner)
	}
	return v, nil
}

// An inventory has the local volumes of one namespace, or of all.
type inventory struct {
	// volumes are sorted by the names of their claims. unclaimed have no claim.
	volumes   []*volume
	unclaimed []*corev1.PersistentVolume
	// bare has the claims without a PersistentVolume, of any class. Their pv is nil.
	bare []*volume
	// misbound has the claims whose PersistentVolume names them, but with another UID or none.
	misbound []*volume
	// pvs has all PersistentVolumes, of any namespace and site.
	pvs []corev1.PersistentVolume
	// count has the number of all volumes, by client.
	count map[string]int
}

func (s *Service) inventory(ctx context.Context, namespace string) (*inventory, error) {
	var claims *corev1.PersistentVolumeClaimList
	var pvs *corev1.PersistentVolumeList
	var g errgroup.Group
	core, all := s.Kube.CoreV1(), metav1.ListOptions{}
	g.Go(func() (err error) { claims, err = core.PersistentVolumeClaims(namespace).List(ctx, all); return err })
	g.Go(func() (err error) { pvs, err = core.PersistentVolumes().List(ctx, all); return err })
	if err := g.Wait(); err != nil {
		return nil, err
	}
	byUID := map[types.UID]*corev1.PersistentVolumeClaim{}
	for _, claim := range claims.Items {
		byUID[claim.UID] = &claim
	}
	in, exists := &inventory{count: map[string]int{}, pvs: pvs.Items}, map[string]bool{}
	released := map[string]*corev1.PersistentVolume{}
	for _, pv := range pvs.Items {
		exists[pv.Name] = true
		ref := cmp.Or(pv.Spec.ClaimRef, &corev1.ObjectReference{})
		v := &volume{claim: byUID[ref.UID], pv: &pv}
		switch in.count[v.client()]++; {
		case v.client() == "", site.Of(pv.Labels) != s.Site:
		case v.bound():
			in.volumes = append(in.volumes, v)
		case namespace == "" || namespace == ref.Namespace:
			if in.unclaimed = append(in.unclaimed, &pv); ref.Name != "" {
				released[pv.Name] = &pv
			}
		}
	}
	for _, claim := range claims.Items {
		if !exists[claim.Spec.VolumeName] {
			in.bare = append(in.bare, &volume{claim: &claim})
		} else if pv := released[claim.Spec.VolumeName]; pv != nil &&
			pv.Spec.ClaimRef.Namespace == claim.Namespace && pv.Spec.ClaimRef.Name == claim.Name {
			in.misbound = append(in.misbound, &volume{claim: &claim, pv: pv})
		}
	}
	slices.SortFunc(in.volumes, func(a, b *volume) int { return cmp.Compare(a.key().String(), b.key().String()) })
	return in, nil
}

// examine asks an agent about a volume. If the client was gone from Nomad when a move ended, it makes up for that end
// with the action.
func (s *Service) examine(
	ctx context.Context, client string, v *volume, end volumeapi.Action,
) (volumeapi.Result, error) {
	order := volumeapi.Order{Action: volumeapi.Inspect, Namespace: v.claim.Namespace, Volume: v.handle()}
	r, err := s.ask(ctx, client, order)
	if err != nil || r.Move == "" {
		return r, err
	}
	_, err = s.Kube.CoreV1().PersistentVolumes().Get(ctx, (&move{ID: r.Move}).recordName(), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		_, err = s.ask(ctx, client, volumeapi.Order{Action: end, Volume: v.handle(), Move: r.Move})
	}
	return r, err
}

func (s *Service) lackError(v *volume) error {
	if _, exists := s.Clients.Client(v.client()); !exists {
		return fmt.Errorf("client %s is gone from Nomad with the volume %s", v.client(), v.handle())
	}
	return fmt.Errorf("client %s lacks the volume %s", s.clientName(v.client()), v.handle())
}

// inspect asks the agents about volumes.
func (s *Service) inspect(ctx context.Context, volumes ...*volume) {
	var g errgroup.Group
	g.SetLimit(8)
	for _, v := range volumes {
		g.Go(func() error {
			v.found, v.problem = s.examine(ctx, v.client(), v, volumeapi.Keep)
			if v.problem == nil && !v.found.Exists {
				v.problem = fmt.Errorf("%w: look for it with volume list -A", s.lackError(v))
			}
			return nil
		})
	}
	_ = g.Wait()
}
