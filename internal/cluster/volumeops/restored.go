package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/pvorigin"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// A restoration is a claim and its PersistentVolume from a backup. They do not own their data yet. If the backup has
// UIDs, Kubernetes does not bind them either.
type restoration struct {
	*volume
	// label is that of the data, if the client has listed it.
	label  volumeapi.Label
	listed bool
}

// restorations returns those among the claims of the request.
func (c *session) restorations(now *comparison) (all []restoration) {
	for _, v := range slices.Concat(now.volumes, now.misbound) {
		d, listed := now.At(localpv.PlaceOf(v.pv))
		switch {
		case !c.concerns(v), v.claim.DeletionTimestamp != nil, v.pv.DeletionTimestamp != nil, c.isMoving(v.pv):
		case v.bound() && (!listed || c.mayOwn(v.pv, d.Label) == nil):
		case !v.bound() && localpv.Doomed(v.pv) && pvorigin.BoundHere(v.pv): // its own claim was deleted
		default:
			all = append(all, restoration{v, d.Label, listed})
		}
	}
	return all
}

func (c *session) warnRestored(r restoration) {
	c.note("Warning: claim %s is from a backup, and does not own its volume: %s.", r.key(), c.adoptHint(r.volume, r.label))
}

// adoptRestored is the first part of adopt. It returns the claims for which it has a step.
func (c *session) adoptRestored(ctx context.Context, now *comparison) (done []types.UID, _ error) {
	from, err := c.findClient(c.From)
	if err != nil {
		return nil, err
	}
	for _, r := range c.restorations(now) {
		switch {
		case cmp.Or(c.Volume, r.handle()) != r.handle(), cmp.Or(from.ID, r.client()) != r.client():
			continue
		case !r.listed && !c.lacks(now.survey, r.volume), c.givenAway(r.claim, r.label) && c.Volume == "":
			c.warnRestored(r)
			continue
		}
		if err := c.mayAll(ctx); err != nil {
			return nil, fmt.Errorf("nothing proves that the data is that of claim %s: %w", r.key(), err)
		} else if !r.bound() && len(r.claim.OwnerReferences) > 0 {
			return nil, fmt.Errorf("claim %s names an owner from the backup, so Kubernetes may delete it with its data: "+
				"remove metadata.ownerReferences", r.key())
		}
		action := fmt.Sprintf("give volume %s on %s to the restored claim %s%s",
			r.handle(), c.clientName(r.client()), r.key(), lastUse(r.label, r.claim))
		if !r.listed {
			action = fmt.Sprintf("bind the restored claim %s, and adopt its data if another client has that", r.key())
		}
		c.tell(volumeapi.Message{Adoption: &volumeapi.Adoption{
			Namespace: r.claim.Namespace, Claim: r.claim.Name, Actions: []string{action},
		}})
		if done = append(done, r.claim.UID); c.Apply {
			if err := c.restore(ctx, r); err != nil {
				return nil, fmt.Errorf("claim %s: %w", r.key(), err)
			}
		}
	}
	return done, nil
}

func (c *session) restore(ctx context.Context, r restoration) (err error) {
	pv := r.pv
	if !r.bound() {
		patch := fmt.Appendf(nil, `{"metadata":{"uid":%q},"spec":{"claimRef":{"namespace":%q,"name":%q,"uid":%q}}}`,
			pv.UID, r.claim.Namespace, r.claim.Name, r.claim.UID)
		pv, err = c.Kube.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		if err != nil {
			return err
		}
		c.awaitBound(r.key())
	}
	if !r.listed { // the second part looks for it on other clients
		return nil
	} else if err := c.setLabel(ctx, pv); err != nil {
		return err
	}
	c.reportAdoption(r.claim, localpv.PlaceOf(pv))
	return nil
}

// lastUse ends a sentence with the former claim of a volume, if there was one.
func lastUse(l volumeapi.Label, claim *corev1.PersistentVolumeClaim) string {
	if l.UID == "" || l.UID == claim.UID {
		return ""
	}
	return fmt.Sprintf(", last used by claim %s/%s of cluster %s", l.Namespace, l.Claim, l.Cluster)
}
