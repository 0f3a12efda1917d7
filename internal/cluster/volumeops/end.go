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
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// annCopied is the annotation of a claim with the time of its latest move. Its change makes controllers look
// at the claim at once. Nothing reads it.
const annCopied = translate.Domain + "/copied"

// goneGrace is how long the end of a move waits for a client that is gone from Nomad. A repaired client returns.
const goneGrace = 10 * time.Minute

// end does the steps of a move from the decision on, until they succeed or the term ends.
func (s *Service) end(m *move) {
	m.since = time.Now()
	if s.retry(func() error {
		err := s.tryEnd(m)
		s.mu.Lock()
		defer s.mu.Unlock()
		if m.problem = err; err == nil {
			s.moves = slices.DeleteFunc(s.moves, func(other *move) bool { return other == m })
		}
		return err
	}) {
		s.Log.Info("move ended", "id", m.ID, "namespace", m.Namespace, "to", s.clientName(m.To), "moved", m.succeeded)
		close(m.ended)
	}
}

func (s *Service) tryEnd(m *move) error {
	d, err := s.decide(m, aborted)
	if err != nil && !apierrors.IsNotFound(err) { // without a record, the volumes stay where they are now
		return err
	}
	var held []*corev1.PersistentVolume
	homes := make([]string, len(m.Parts))
	arrived := 0
	for i, p := range m.Parts {
		switch pv, err := s.redirect(m, p, d); {
		case err != nil:
			return err
		case pv != nil:
			if homes[i] = localpv.Client(pv); pv.Annotations[localpv.Moving] == m.ID {
				held = append(held, pv)
			}
			if localpv.PlaceOf(pv) == m.target(p) {
				arrived++
			}
		case d == committed: // only the provisioner deletes the last copy
			homes[i] = m.To
			arrived++
		default:
			homes[i] = p.From
		}
	}
	m.succeeded = arrived == len(m.Parts)
	// Unlock first, but let pods in even if that fails: they then wait for the agent, as they would anyway.
	kept := s.settle(m, homes, volumeapi.Keep)
	if err := errors.Join(kept, s.release(m, held)); err != nil {
		return err
	}
	if err := s.settle(m, homes, volumeapi.Drop); err != nil {
		return err
	}
	err = s.Kube.CoreV1().PersistentVolumes().Delete(s.term, m.recordName(), metav1.DeleteOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// redirect makes a PersistentVolume follow the decision, and returns it, or nil. Without the annotation, a pod may have
// written to the old copy, or the volume has come back.
func (s *Service) redirect(m *move, p part, d decision) (*corev1.PersistentVolume, error) {
	return localpv.Replace(s.term, s.Kube.CoreV1().PersistentVolumes(), p.Volume, func(pv *corev1.PersistentVolume) bool {
		source := localpv.Place{Client: p.From, Volume: p.Handle}
		if d != committed || pv.Annotations[localpv.Moving] != m.ID || localpv.PlaceOf(pv) != source {
			return false
		} else if m.Adopted != nil {
			pv.Spec.CSI = m.Adopted.DeepCopy()
		}
		pv.Spec.CSI.VolumeAttributes[translate.AttributeClient] = m.To
		pv.Spec.NodeAffinity = localpv.Affinity(m.To, m.Pools)
		return true
	})
}

// settle sends Keep to the client that is the home of each volume, or Drop to the other one. Each Drop needs the word
// of the home that it has the volume.
func (s *Service) settle(m *move, homes []string, action volumeapi.Action) error {
	if m.Adopted != nil {
		return nil
	}
	exists := func(id string) bool { _, ok := s.Clients.Client(id); return ok || time.Since(m.since) < goneGrace }
	for i, p := range m.Parts {
		for _, on := range []string{p.From, m.To} {
			o := volumeapi.Order{Action: action, Volume: p.Handle, Move: m.ID}
			if !exists(on) || (on == homes[i]) != (action == volumeapi.Keep) {
				continue
			} else if !exists(homes[i]) {
				s.Log.Warn("the client of a volume is gone, keeping its other copy", "volume", p.Handle, "on", s.clientName(on))
				o.Action = volumeapi.Keep
			} else if action == volumeapi.Drop {
				home, err := s.ask(s.term, homes[i], volumeapi.Order{Action: volumeapi.Inspect, Volume: p.Handle, Brief: true})
				if err != nil {
					return err
				} else if !home.Exists {
					s.Log.Warn("the client of a volume lacks it, keeping its other copy",
						"volume", p.Handle, "on", s.clientName(on))
					o.Action, m.lost = volumeapi.Keep, fmt.Errorf("client %s has lost volume %s, so %s keeps what it has: "+
						"run volume adopt", s.clientName(homes[i]), p.Handle, s.clientName(on))
				}
			}
			if _, err := s.ask(s.term, on, o); err != nil {
				return err
			}
		}
	}
	return nil
}

// release lets pods use the volumes again.
func (s *Service) release(m *move, held []*corev1.PersistentVolume) error {
	annotations := map[string]any{localpv.Moving: nil}
	if m.succeeded && len(held) > 0 {
		if annotations[annUnreported] = nil; m.Unreported {
			annotations[annUnreported] = "true"
		}
		for _, p := range m.Parts {
			s.awaitBound(types.NamespacedName{Namespace: m.Namespace, Name: p.Claim})
		}
		if err := s.evictStranded(m); err != nil {
			s.Log.Warn("evicting a pod that waits on the old client failed: delete it", "error", err)
		}
	}
	for _, pv := range held {
		if err := s.annotate(pv.Name, pv.UID, annotations); err != nil {
			return err
		}
	}
	return nil
}

// awaitBound shortens the time for which a claim is Lost after its volume was replaced. By itself, Kubernetes looks
// again only after 15 seconds.
func (s *Service) awaitBound(key types.NamespacedName) {
	ctx, cancel := context.WithTimeout(s.term, 2*time.Second)
	defer cancel()
	until(ctx, func() bool {
		claim, err := s.touch(ctx, key)
		return err != nil || claim.Status.Phase == corev1.ClaimBound
	})
}

func (s *Service) touch(ctx context.Context, key types.NamespacedName) (*corev1.PersistentVolumeClaim, error) {
	return s.annotateClaim(ctx, key, annCopied, time.Now().UTC().Format(time.RFC3339Nano))
}

func (s *Service) annotateClaim(
	ctx context.Context, key types.NamespacedName, annotation, value string,
) (claim *corev1.PersistentVolumeClaim, err error) {
	err = retry.RetryOnConflict(retry.DefaultBackoff, func() (err error) {
		if claim, err = s.getClaim(ctx, key); err == nil {
			metav1.SetMetaDataAnnotation(&claim.ObjectMeta, annotation, value)
			claim, err = s.Kube.CoreV1().PersistentVolumeClaims(key.Namespace).Update(ctx, claim, metav1.UpdateOptions{})
		}
		return err
	})
	return claim, err
}
