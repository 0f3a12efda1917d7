package volumeops

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// A comparison has what the clients store beside what Kubernetes believes.
type comparison struct {
	*survey
	*inventory
	// found is the data without a PersistentVolume.
	found []localpv.Data
}

// compare reads Kubernetes last, so that a volume that is being made has its PersistentVolume by then.
func (s *Service) compare(ctx context.Context, namespace string) (*comparison, error) {
	all := s.survey(ctx)
	in, err := s.inventory(ctx, namespace)
	if err != nil {
		return nil, err
	}
	return &comparison{all, in, all.Without(in.pvs)}, nil
}

// ownHandle is the handle that the provisioner gives to the volume of a claim.
func ownHandle(claim *corev1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }

// owns reports whether there is proof that data is, or was, that of a claim. No user of a namespace can forge it.
func (v *volume) owns(d localpv.Data) bool {
	if d.Label.UID != "" && d.Label.Namespace != v.claim.Namespace { // an administrator has given it away since
		return false
	}
	return v.pv != nil && d.Volume == v.handle() || d.Volume == ownHandle(v.claim) || d.Label.UID == v.claim.UID
}

// namesake reports whether a label is that of a claim with the same name, in the same namespace of this cluster. A
// namespace of another cluster only has the same name.
func (s *Service) namesake(claim *corev1.PersistentVolumeClaim, l volumeapi.Label) bool {
	return l.Cluster == s.Cluster && l.Namespace == claim.Namespace && l.Claim == claim.Name
}

// expects reports whether data is what a claim would use, if it were in its place.
func (s *Service) expects(v *volume, d localpv.Data) bool {
	if v.pv != nil {
		return d.Volume == v.handle() && v.owns(d)
	}
	// A backup has restored the claim without its PersistentVolume, if the two name each other.
	return v.owns(d) || d.Volume == v.claim.Spec.VolumeName && s.namesake(v.claim, d.Label)
}

// lacks reports whether a claim has no data for certain. Its client may also be silent.
func (s *Service) lacks(all *survey, v *volume) bool {
	if v.pv == nil {
		return true
	}
	_, exists := s.Clients.Client(v.client())
	return !exists || all.Lacks(localpv.PlaceOf(v.pv))
}

// needy returns the claims that have no data.
func (s *Service) needy(now *comparison) []*volume {
	claims := slices.Concat(now.volumes, now.bare)
	return slices.DeleteFunc(claims, func(v *volume) bool { return !s.lacks(now.survey, v) })
}

// moving reports whether a move or an adoption that has not ended concerns some data.
func (s *Service) moving(at localpv.Place) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.moves, func(m *move) bool {
		return slices.ContainsFunc(m.Parts, func(p part) bool {
			return at == localpv.Place{Client: p.From, Volume: p.Handle} || at == m.target(p)
		})
	})
}

// mayAll reports whether the user has the permission for all namespaces.
func (c *session) mayAll(ctx context.Context) error {
	return c.user.May(ctx, c.Verb, types.NamespacedName{})
}

// pointToData lets the problem of a claim say where its data is.
func (s *Service) pointToData(now *comparison, v *volume) {
	i := slices.IndexFunc(now.found, func(d localpv.Data) bool { return s.expects(v, d) })
	if i >= 0 && v.problem != nil && s.lacks(now.survey, v) && !s.moving(now.found[i].Place()) {
		v.problem = fmt.Errorf("%w; client %s has it: run volume adopt", s.lackError(v), s.clientName(now.found[i].Client))
	}
}

// listFound tells the user what does not fit together, as far as the user may know it.
func (c *session) listFound(ctx context.Context, now *comparison) error {
	from, err := c.findClient(c.From)
	if err != nil {
		return err
	}
	admin, needy := c.Namespace == "" || c.mayAll(ctx) == nil, c.needy(now)
	for _, d := range now.found {
		l := d.Label
		f := volumeapi.Found{
			Client: c.clientName(d.Client), ClientID: d.Client, Volume: d.Volume, Size: d.Size, Modified: d.Modified,
			Cluster: l.Cluster, Namespace: l.Namespace, Claim: l.Claim, Status: "no claim",
		}
		// A namespace of another cluster only has the same name.
		visible := c.Namespace == "" || l.Namespace == c.Namespace && (admin || l.Cluster == c.Cluster)
		named := len(c.Claims) == 0 || slices.Contains(c.Claims, l.Claim)
		if i := slices.IndexFunc(needy, func(v *volume) bool { return c.expects(v, d) }); i >= 0 {
			f.Status = fmt.Sprintf("claim %s lacks it: run volume adopt", needy[i].key())
			visible, named = visible || needy[i].owns(d), named || slices.Contains(c.Claims, needy[i].claim.Name)
		} else if i := slices.IndexFunc(now.volumes, func(v *volume) bool { return c.expects(v, d) }); i >= 0 {
			f.Status = fmt.Sprintf("claim %s names client %s", now.volumes[i].key(), c.clientName(now.volumes[i].client()))
		}
		if visible && named && (c.From == "" || d.Client == from.ID) && !c.moving(d.Place()) {
			c.tell(volumeapi.Message{Found: &f})
		}
	}
	for _, r := range c.restorations(now) {
		c.warnRestored(r)
	}
	if c.warnSilent(now.survey); !admin || len(c.Claims) > 0 {
		return nil
	}
	for _, pv := range now.unclaimed {
		if at := localpv.PlaceOf(pv); now.Lacks(at) && !localpv.Doomed(pv) {
			c.note("Warning: client %s lacks the data of PersistentVolume %s, which has no claim.",
				c.clientName(at.Client), pv.Name)
		}
	}
	jobs, err := c.OtherJobs(ctx)
	if err != nil {
		c.note("Warning: the jobs of other cluster IDs are unknown: %v.", err)
	}
	for _, job := range jobs {
		c.tell(volumeapi.Message{Job: &job})
	}
	return nil
}
