package volumeops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/pvorigin"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// The label of a volume names its owner: a cluster, a PersistentVolume and a claim. Only the owner erases, moves or
// overwrites the volume. Within a cluster, the label follows the binding. Only adopt gives it to another cluster,
// because nothing tells a rebuilt cluster from a trial beside the original.

// identify sets [Service.kubernetes]. It returns false if the term ends first.
func (s *Service) identify() bool {
	for {
		ns, err := s.Kube.CoreV1().Namespaces().Get(s.term, metav1.NamespaceSystem, metav1.GetOptions{})
		if err == nil {
			s.kubernetes = ns.UID
		}
		if err == nil || apierrors.IsForbidden(err) || apierrors.IsNotFound(err) { // the permission is optional
			close(s.identified)
			return true
		} else if !timeutil.Sleep(s.term, time.Second) {
			return false
		}
	}
}

func (s *Service) labelOf(pv *corev1.PersistentVolume) volumeapi.Label {
	return localpv.LabelOf(pv, s.Cluster, s.kubernetes)
}

func (s *Service) proofOf(pv *corev1.PersistentVolume) volumeapi.Proof {
	return volumeapi.Proof{Label: s.labelOf(pv), Made: pvorigin.Made(pv), BoundHere: pvorigin.BoundHere(pv)}
}

// twins returns the other PersistentVolumes that still need the same data.
func (s *Service) twins(pv *corev1.PersistentVolume) []*corev1.PersistentVolume {
	return slices.DeleteFunc(s.cachedVolumes(), func(other *corev1.PersistentVolume) bool {
		return other.Name == pv.Name || localpv.PlaceOf(other) != localpv.PlaceOf(pv) || localpv.Doomed(other)
	})
}

// mayOwn returns a [volumeapi.Refusal] unless a PersistentVolume may replace the label has without a command.
func (s *Service) mayOwn(pv *corev1.PersistentVolume, has volumeapi.Label) error {
	p := s.proofOf(pv)
	refusal := p.Check(has)
	if refusal == nil || p.Foreign(has) != nil || pv.Status.Phase != corev1.VolumeBound {
		return refusal
	}
	// No copy of a claim has its UID.
	ownClaim := has.UID == p.UID || has.UID == "" && pv.Spec.CSI.VolumeHandle == "pvc-"+string(p.UID)
	ownCluster := p.Made || has.Kubernetes != "" && has.Kubernetes == p.Kubernetes
	if ownClaim || ownCluster && len(s.twins(pv)) == 0 {
		return nil
	}
	return refusal
}

// follow gives a volume the label of a PersistentVolume from the cache, if that may own it.
func (s *Service) follow(pv *corev1.PersistentVolume, has volumeapi.Label) error {
	if want := s.labelOf(pv); has == want || want.Foreign(has) != nil {
		return nil
	} else if s.mayOwn(pv, has) != nil { // the cache lacks the origin
		whole, err := s.Kube.CoreV1().PersistentVolumes().Get(s.term, pv.Name, metav1.GetOptions{})
		if err != nil || whole.UID != pv.UID || !s.labels(whole) || s.mayOwn(whole, has) != nil {
			return err
		}
		pv = whole
	}
	return s.setLabel(s.term, pv)
}

// setLabel makes a PersistentVolume the owner of its data.
func (s *Service) setLabel(ctx context.Context, pv *corev1.PersistentVolume) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	at, label := localpv.PlaceOf(pv), s.labelOf(pv)
	_, err := s.ask(ctx, at.Client, volumeapi.Order{Action: volumeapi.SetLabel, Volume: at.Volume, Label: label})
	if err == nil {
		s.Catalog.set(at, label)
	}
	return err
}

// labelAt asks a client for the label of a volume. It returns nil if there is no such volume.
func (s *Service) labelAt(ctx context.Context, at localpv.Place) (*volumeapi.Label, error) {
	volumes, err := s.stored(ctx, at.Client)
	if errors.Is(err, volumeapi.ErrOldAgent) {
		return &volumeapi.Label{}, nil
	}
	if i := slices.IndexFunc(volumes, func(v volumeapi.Stored) bool { return v.Volume == at.Volume }); i >= 0 {
		return &volumes[i].Label, err
	}
	return nil, err
}

// checkOwner returns an error if a move or an import of a claim would take the data of another owner.
func (s *Service) checkOwner(ctx context.Context, v *volume) error {
	has, err := s.labelAt(ctx, localpv.PlaceOf(v.pv))
	if err != nil || has == nil || has.UID == "" {
		return err
	} else if err := s.mayOwn(v.pv, *has); err != nil {
		return fmt.Errorf("claim %s: %w: %s", v.key(), err, s.adoptHint(v, *has))
	}
	return nil
}

// givenAway reports whether a label has another cluster ID, or a claim of another name. Such data changes its owner
// only if the user names it.
func (s *Service) givenAway(claim *corev1.PersistentVolumeClaim, has volumeapi.Label) bool {
	return has.UID != "" && !s.namesake(claim, has)
}

func (s *Service) adoptHint(v *volume, has volumeapi.Label) string {
	hint := fmt.Sprintf("if its former owner is gone, run volume adopt -n %s %s", v.claim.Namespace, v.claim.Name)
	if s.givenAway(v.claim, has) {
		hint += " --volume " + v.handle()
	}
	return hint
}
