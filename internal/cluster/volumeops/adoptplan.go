package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storage "k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// An adoption gives found data to a claim. The claim's pv is nil if it has none.
type adoption struct {
	*volume
	data localpv.Data
	// class is that of a claim without a PersistentVolume, if it has one.
	class *storagev1.StorageClass
	// actions and obstacle are for the plan.
	actions  []string
	obstacle error
}

// planAdoptions returns a step for each claim that the request changes, or cannot change.
// restored has the claims that have had a step already.
func (c *session) planAdoptions(
	ctx context.Context, now *comparison, restored []types.UID,
) (steps []*adoption, err error) {
	from, err := c.findClient(c.From)
	if err != nil {
		return nil, err
	}
	claims := slices.DeleteFunc(slices.Concat(now.volumes, now.bare), func(v *volume) bool { return !c.concerns(v) })
	planned := slices.DeleteFunc(slices.Clone(now.misbound), func(v *volume) bool {
		return !slices.Contains(restored, v.claim.UID)
	})
	if err := c.checkNamed(ctx, slices.Concat(claims, planned)); err != nil {
		return nil, err
	}
	needy := c.needy(now)
	for _, v := range claims {
		matches := slices.DeleteFunc(slices.Clone(now.found), func(d localpv.Data) bool {
			return c.From != "" && d.Client != from.ID || c.Volume != "" && d.Volume != c.Volume ||
				c.Volume == "" && !c.expects(v, d)
		})
		has := v.pv != nil && now.Has(localpv.PlaceOf(v.pv))
		if has && cmp.Or(c.Volume, v.handle()) == v.handle() && cmp.Or(from.ID, v.client()) == v.client() ||
			len(c.Claims) == 0 && (has || len(matches) == 0) {
			if len(c.Claims) > 0 && !slices.Contains(restored, v.claim.UID) {
				c.note("Claim %s has volume %s on %s already.", v.key(), v.handle(), c.clientName(v.client()))
			} else if !has && v.pv != nil && c.lacks(now.survey, v) && c.From == "" {
				c.note("Warning: found no data for claim %s.", v.key())
			}
			continue
		}
		a := &adoption{volume: v}
		if a.obstacle = c.pick(ctx, a, matches); a.obstacle == nil {
			a.obstacle = cmp.Or(c.checkUnwanted(a, needy, steps), c.completeAdoption(ctx, now.survey, a))
		}
		steps = append(steps, a)
	}
	return steps, nil
}

// concerns reports whether a claim is among those of the request.
func (c *session) concerns(v *volume) bool {
	return (c.Namespace == "" || v.claim.Namespace == c.Namespace) &&
		(len(c.Claims) == 0 || slices.Contains(c.Claims, v.claim.Name))
}

// checkNamed returns why a claim of the request is not among the claims.
func (c *session) checkNamed(ctx context.Context, claims []*volume) error {
	for _, name := range c.Claims {
		if !slices.ContainsFunc(claims, func(v *volume) bool { return v.claim.Name == name }) {
			_, err := c.volume(ctx, c.key(name))
			return cmp.Or(err, fmt.Errorf("claim %s has just changed: try again", c.key(name)))
		}
	}
	return nil
}

// pick chooses the data of an adoption, if the user may have it. Its errors tell nothing about the data of others.
func (c *session) pick(ctx context.Context, a *adoption, matches []localpv.Data) error {
	foreign := slices.ContainsFunc(matches, func(d localpv.Data) bool { return !a.owns(d) })
	if foreign || c.Volume != "" && len(matches) == 0 {
		if err := c.mayAll(ctx); err != nil {
			return fmt.Errorf("nothing proves that the data is that of claim %s: %w", a.key(), err)
		}
	}
	switch {
	case len(matches) == 0 && c.Volume != "":
		return fmt.Errorf("found no volume %.100s without a PersistentVolume: see volume list -A", c.Volume)
	case len(matches) == 0:
		return fmt.Errorf("found no data of claim %s: see volume list -A, and name other data with --volume", a.key())
	case len(matches) > 1:
		var places []string
		for _, d := range matches {
			places = append(places, d.Volume+" on "+c.clientName(d.Client))
		}
		return fmt.Errorf("found %s: choose one with --volume and --client", strings.Join(places, " and "))
	}
	a.data = matches[0]
	return nil
}

// checkUnwanted returns an error if another claim lacks the data of an adoption.
func (c *session) checkUnwanted(a *adoption, needy []*volume, earlier []*adoption) error {
	if slices.ContainsFunc(earlier, func(b *adoption) bool { return b.data.Place() == a.data.Place() }) {
		return fmt.Errorf("an earlier step has volume %s: adopt the claims one by one", a.data.Volume)
	}
	for _, other := range needy {
		if other != a.volume && other.owns(a.data) && c.expects(other, a.data) && !a.owns(a.data) {
			return fmt.Errorf("volume %s is the data of claim %s, which lacks it: adopt it there", a.data.Volume, other.key())
		}
	}
	return nil
}

// completeAdoption finds out what an adoption does, or why it is impossible.
func (c *session) completeAdoption(ctx context.Context, all *survey, a *adoption) error {
	on, _ := c.Clients.Client(a.data.Client)
	need := a.claim.Spec.Resources.Requests.Storage()
	if a.pv != nil {
		need = a.pv.Spec.Capacity.Storage()
	}
	switch {
	case a.claim.DeletionTimestamp != nil || a.pv != nil && a.pv.DeletionTimestamp != nil:
		return fmt.Errorf("claim %s or its volume is being deleted", a.key())
	case c.moving(a.data.Place()) || a.pv != nil && c.isMoving(a.pv):
		return errors.New("a move or an adoption of the volume has not ended: try again later")
	case a.data.Size > 0 && need.CmpInt64(a.data.Size) > 0:
		return fmt.Errorf("volume %s has the enforced size %s, and the claim has %s: adopt it with a claim of at most "+
			"that size, and raise the request afterwards", a.data.Volume, volumeapi.FormatBytes(a.data.Size), need)
	}
	user, err := c.userOf(ctx, a)
	if err != nil {
		return err
	} else if user != "" {
		a.actions = append(a.actions, "wait while "+user)
	}
	if a.pv == nil {
		err = c.planCreation(ctx, a)
	} else {
		err = c.planReplacement(ctx, all, a)
	}
	a.actions = append(a.actions,
		fmt.Sprintf("bind claim %s to volume %s on %s%s", a.key(), a.data.Volume, on.Name, lastUse(a.data.Label, a.claim)))
	return err
}

// planCreation checks that a claim can get a new PersistentVolume.
func (c *session) planCreation(ctx context.Context, a *adoption) (err error) {
	// The user has chosen this name, and it could be in the way of another claim.
	if name := a.claim.Spec.VolumeName; name != "" && name != a.data.Volume && name != ownHandle(a.claim) {
		if err := c.mayAll(ctx); err != nil {
			return fmt.Errorf("claim %s names another PersistentVolume: %w", a.key(), err)
		}
	}
	if name := storage.GetPersistentVolumeClaimClass(a.claim); name != "" {
		if a.class, err = c.Kube.StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{}); err != nil {
			return fmt.Errorf("read the StorageClass of claim %s: %w", a.key(), err)
		} else if a.class.Provisioner != c.Site.Provisioner() {
			return fmt.Errorf("claim %s is not a local claim: use the StorageClass %s",
				a.key(), c.Site.Object(claimcheck.Class))
		}
	}
	return claimcheck.Provisionable(&a.claim.Spec)
}

// planReplacement checks that a claim can give up the volume that it names.
func (c *session) planReplacement(ctx context.Context, all *survey, a *adoption) error {
	for _, user := range c.users(a.volume) {
		pod, err := c.livePod(ctx, user)
		if pod != nil {
			a.actions, err = append(a.actions, "evict pod "+user.Pod.String()), c.checkReplaceable(pod)
		}
		if err != nil {
			return err
		}
	}
	if c.lacks(all, a.volume) {
		return nil
	}
	old := fmt.Sprintf("volume %s on %s", a.handle(), c.clientName(a.client()))
	switch {
	case c.Replace:
		a.actions = append(a.actions, "leave "+old+" without a claim, and keep its data")
		return nil
	case all.Has(localpv.PlaceOf(a.pv)):
		return fmt.Errorf("claim %s has %s: add --replace, which keeps that data on its client", a.key(), old)
	}
	return fmt.Errorf("claim %s may have newer data in %s, and that client does not answer: "+
		"start it, declare it gone, or add --replace", a.key(), old)
}

// reclaimPolicy returns the policy for the new PersistentVolume of an adoption.
func (a *adoption) reclaimPolicy() corev1.PersistentVolumeReclaimPolicy {
	if a.class == nil || a.class.ReclaimPolicy == nil {
		return corev1.PersistentVolumeReclaimRetain
	}
	return *a.class.ReclaimPolicy
}
