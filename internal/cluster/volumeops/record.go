package volumeops

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A move has these steps:
//
//  1. Create its record, a [localpv.Note].
//  2. Annotate the volumes, so that no new pod starts with them. Evict their pods.
//  3. Copy. Both agents mark their volume, and the old one stays locked.
//  4. Decide: one write to the record commits or aborts the move of all volumes. A decision never changes.
//  5. If it is committed, replace the PersistentVolumes. In any case, remove the annotations.
//  6. Keep the copy that the PersistentVolume names. If its client has it, delete the other one. Delete the record.
//
// Steps 1 to 3 need the command. Whatever has failed, a leader does the rest, and aborts a move without a decision.

// moveKey is the annotation of a record with the [move], and its label with the [decision].
const moveKey = translate.Domain + "/move"

type decision string

const (
	undecided decision = "undecided"
	committed decision = "committed"
	aborted   decision = "aborted"
)

// A move takes volumes of one namespace to one client. Its exported fields are stored, and never change.
type move struct {
	ID        string `json:"id"`
	Namespace string `json:"namespace"`
	Parts     []part `json:"parts"`
	// To is the ID of the new client, and Pools are its virtual nodes.
	To    string   `json:"to"`
	Pools []string `json:"pools"`
	// Unreported asks for [annUnreported].
	Unreported bool `json:"unreported,omitempty"`
	// Adopted is the new source of the one volume, if its data is on the new client already. Then steps 3 and 6 touch
	// no client.
	Adopted *corev1.CSIPersistentVolumeSource `json:"adopted,omitempty"`

	// ended is closed when nothing is left to do. Then succeeded and lost are valid.
	ended     chan struct{}
	succeeded bool
	// lost tells of a volume that is not where its PersistentVolume says.
	lost error
	// since is when this leader began to end the move.
	since time.Time
	// problem is why the last attempt to end the move has failed. It needs [Service.mu].
	problem error
}

type part struct {
	Claim  string `json:"claim"`
	Volume string `json:"volume"`
	Handle string `json:"handle"`
	From   string `json:"from"`
}

func newMove(st *step, pools []string, unreported bool) *move {
	m := &move{
		ID: strings.ToLower(rand.Text()[:12]), Namespace: st.volumes[0].claim.Namespace, To: st.to.ID, Pools: pools,
		Unreported: unreported,
	}
	for _, v := range st.volumes {
		m.Parts = append(m.Parts, part{v.claim.Name, v.pv.Name, v.handle(), v.client()})
	}
	return m
}

func (m *move) recordName() string { return localpv.MoveRecord(m.ID) }

// target returns where the data of a part is after the move.
func (m *move) target(p part) localpv.Place {
	if m.Adopted != nil {
		return localpv.Place{Client: m.To, Volume: m.Adopted.VolumeHandle}
	}
	return localpv.Place{Client: m.To, Volume: p.Handle}
}

func (s *Service) track(m *move) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m.ended, s.moves = make(chan struct{}), append(s.moves, m)
}

func (s *Service) problemOf(m *move) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return m.problem
}

func (s *Service) isMoving(pv *corev1.PersistentVolume) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.moves, func(m *move) bool { return m.ID == pv.Annotations[localpv.Moving] })
}

// record creates the record. Like all writes of a move, it does not end with the command: a cancelled write could take
// effect after the end of the move.
func (s *Service) record(m *move) error {
	s.track(m)
	data, _ := json.Marshal(m) // the type always marshals
	note := localpv.Note(m.recordName(), moveKey, data)
	note.Labels = map[string]string{moveKey: string(undecided)}
	maps.Copy(note.Labels, s.Site.Labels())
	_, err := s.Kube.CoreV1().PersistentVolumes().Create(s.term, note, metav1.CreateOptions{})
	return err
}

// decide stores a decision, unless there is one. It returns the one that holds.
func (s *Service) decide(m *move, want decision) (d decision, err error) {
	volumes := s.Kube.CoreV1().PersistentVolumes()
	err = retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		note, err := volumes.Get(s.term, m.recordName(), metav1.GetOptions{})
		if err == nil && decision(note.Labels[moveKey]) == undecided {
			patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"labels":{%q:%q}}}`,
				note.ResourceVersion, moveKey, want)
			note, err = volumes.Patch(s.term, note.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		}
		if err == nil {
			d = decision(note.Labels[moveKey])
		}
		return err
	})
	return d, err
}

// resumeMoves ends the moves of earlier leaders, in the background.
func (s *Service) resumeMoves() error {
	notes, err := s.Kube.CoreV1().PersistentVolumes().
		List(s.term, metav1.ListOptions{LabelSelector: moveKey + "," + s.Site.Selector()})
	if err != nil {
		return err
	}
	for _, note := range notes.Items {
		m := &move{}
		if err := json.Unmarshal([]byte(note.Annotations[moveKey]), m); err != nil {
			s.Log.Error("the record of a move is damaged", "volume", note.Name, "error", err)
			continue
		}
		s.track(m)
		go s.end(m)
	}
	return nil
}

// annotate changes the annotations of a volume, if it has the UID or that is empty. nil removes an annotation.
func (s *Service) annotate(name string, uid types.UID, annotations map[string]any) error {
	meta := map[string]any{"annotations": annotations}
	if uid != "" {
		meta["uid"] = uid
	}
	patch, _ := json.Marshal(map[string]any{"metadata": meta}) // strings always marshal
	_, err := s.Kube.CoreV1().PersistentVolumes().Patch(s.term, name, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}
