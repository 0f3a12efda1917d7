package volumeops

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// Proof returns what [Service.Erase] needs for a released PersistentVolume, unless something in Kubernetes still has
// its data. If s is nil, so is the result.
func (s *Service) Proof(ctx context.Context, pv *corev1.PersistentVolume) (*volumeapi.Proof, error) {
	if s == nil {
		return nil, nil
	} else if !closedWithin(ctx, patience, s.identified) || !until(ctx, s.Volumes.HasSynced) {
		return nil, errStarting
	}
	p := s.proofOf(pv)
	// The phase lags behind a change of claimRef.
	if p.UID == "" {
		return nil, errors.New("the PersistentVolume waits for another claim")
	}
	claim, err := s.getClaim(ctx, types.NamespacedName{Namespace: p.Namespace, Name: p.Claim})
	switch {
	case apierrors.IsNotFound(err):
	case err != nil:
		return nil, err
	case claim.Spec.VolumeName != pv.Name:
	case claim.UID == p.UID:
		return nil, errors.New("the PersistentVolume has a claim again")
	case !p.BoundHere: // adopt needs the object, even if the data is elsewhere now
		return nil, volumeapi.Refusal("the PersistentVolume is a restored copy, and so is its claim")
	}
	if twins := s.twins(pv); len(twins) > 0 {
		return nil, volumeapi.Refusal("PersistentVolume " + twins[0].Name + " has the same volume")
	}
	return &p, nil
}

// Erase deletes a volume, or returns a [volumeapi.Refusal]. An agent of an earlier release checks nothing. So the
// leader checks what that agent can tell, and then calls unchecked. Without s or p, it only does the latter.
func (s *Service) Erase(ctx context.Context, at localpv.Place, p *volumeapi.Proof, unchecked func() error) error {
	if s == nil || p == nil {
		return unchecked()
	}
	r, err := s.ask(ctx, at.Client, volumeapi.Order{Action: volumeapi.Erase, Volume: at.Volume, Proof: *p})
	if r.Refusal != "" {
		return r.Refusal
	} else if !errors.Is(err, volumeapi.ErrOldAgent) {
		return err
	}
	has, err := s.labelAt(ctx, at)
	if err == nil && has != nil {
		err = p.Check(*has)
	}
	if err != nil {
		return err
	}
	// A damaged volume cannot be inspected, and must still be deleted.
	r, _ = s.ask(ctx, at.Client, volumeapi.Order{Action: volumeapi.Inspect, Volume: at.Volume, Brief: true, Probe: true})
	if r.User != "" && r.Move == "" {
		return fmt.Errorf("%s: the data is erased when that has ended", r.User)
	}
	return unchecked()
}
