package volumeops

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// groupPatience is how long a group keeps its moment, in all, while none of its clones runs. The provisioner asks for
	// the clones of a pod one after the other, and repeats a failed one within a minute.
	groupPatience = 2 * time.Minute
	groupInterval = 200 * time.Millisecond
)

// A cloneGroup has the clones that one pod uses, and whose sources one running VM writes to. They get the same moment.
type cloneGroup struct {
	// earlier has the names of such clones that have their data already.
	earlier []string
	// moment and err are valid when ready is closed.
	ready  chan struct{}
	moment *moment
	err    error
}

func (s *Service) groupOf(c *clone) *cloneGroup {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.groups[c.Claim.UID]
}

// leaveGroup is for a clone that needs no moment any more.
func (s *Service) leaveGroup(claim types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.groups, claim)
}

// newGroup returns the group of a clone of a VM's volume. Another clone may have begun it meanwhile.
func (s *Service) newGroup(ctx context.Context, c *clone, source *volume, vm *reservation.Holder) (*cloneGroup, error) {
	siblings, err := s.siblings(ctx, c.Claim, writtenBy(vm))
	if err != nil {
		return nil, err
	}
	g, members, sources := &cloneGroup{ready: make(chan struct{})}, []metav1.Object{c.Claim}, []*volume{source}
	for _, claim := range siblings {
		name := strings.Replace(c.Volume, string(c.Claim.UID), string(claim.UID), 1)
		if claim.Spec.VolumeName != "" || s.findClone(ctx, Clone{Claim: claim, Volume: name, Clients: c.Clients}) != "" {
			g.earlier = append(g.earlier, claim.Name)
			continue
		}
		v, err := s.resting(ctx, sourceOf(claim))
		if err != nil {
			return nil, err
		}
		members, sources = append(members, claim), append(sources, v)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if other := s.groups[c.Claim.UID]; other != nil {
		return other, nil
	}
	for _, claim := range members {
		if s.groups[claim.GetUID()] == nil {
			s.groups[claim.GetUID()] = g
		} else { // it is in the group of another pod
			g.earlier = append(g.earlier, claim.GetName())
		}
	}
	go s.runGroup(g, vm, sources)
	return g, nil
}

func sourceOf(claim *corev1.PersistentVolumeClaim) types.NamespacedName {
	return types.NamespacedName{Namespace: claim.Namespace, Name: claim.Spec.DataSource.Name}
}

// siblings returns the other claims of a claim's pods that are clones of one of the sources.
func (s *Service) siblings(
	ctx context.Context, of *corev1.PersistentVolumeClaim, sources []string,
) (list []*corev1.PersistentVolumeClaim, _ error) {
	pods, err := s.Kube.CoreV1().Pods(of.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var together []string
	for _, pod := range pods.Items {
		var names []string
		for _, v := range pod.Spec.Volumes {
			names = append(names, translate.ClaimName(&pod, &v))
		}
		if !ending(&pod) && slices.Contains(names, of.Name) {
			together = append(together, names...)
		}
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(together))) {
		if name == "" || name == of.Name {
			continue
		}
		claim, err := s.getClaim(ctx, types.NamespacedName{Namespace: of.Namespace, Name: name})
		if apierrors.IsNotFound(err) {
			continue
		} else if err != nil {
			return nil, err
		}
		from := claim.Spec.DataSource
		if from != nil && from.Kind == "PersistentVolumeClaim" && slices.Contains(sources, from.Name) &&
			claim.DeletionTimestamp == nil {
			list = append(list, claim)
		}
	}
	return list, nil
}

// runGroup takes the moment of a group, and keeps it while a member needs it.
func (s *Service) runGroup(g *cloneGroup, vm *reservation.Holder, sources []*volume) {
	ctx, cancel := context.WithCancel(s.term)
	dissolve := func() {
		cancel()
		s.mu.Lock()
		defer s.mu.Unlock()
		maps.DeleteFunc(s.groups, func(_ types.UID, other *cloneGroup) bool { return other == g })
	}
	go func() {
		defer cancel()
		for idle := time.Duration(0); idle < groupPatience && timeutil.Sleep(ctx, groupInterval); {
			switch members, running := s.countMembers(g); {
			case members == 0:
				return
			case running == 0:
				idle += groupInterval
			}
		}
	}()
	if g.moment, g.err = s.capture(ctx, vm, sources); g.err != nil {
		dissolve()
		close(g.ready)
		return
	}
	close(g.ready)
	<-g.moment.ended
	dissolve()
}

func (s *Service) countMembers(g *cloneGroup) (members, running int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for uid, other := range s.groups {
		if other != g {
			continue
		}
		members++
		if c := s.clones[uid]; c != nil && !c.hasEnded() {
			running++
		}
	}
	return members, running
}

func (g *cloneGroup) await(ctx context.Context) (*moment, error) {
	select {
	case <-g.ready:
		return g.moment, g.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// report tells the user what a clone is a copy of.
func (s *Service) report(c *clone, g *cloneGroup) {
	s.Recorder.Eventf(c.Claim, corev1.EventTypeNormal, "ClonedFromVM", "The clone is a copy of %s", g.moment)
	if warning := g.moment.warning(); warning != "" {
		s.Recorder.Event(c.Claim, corev1.EventTypeWarning, reasonNotFrozen, warning)
	}
	if len(g.earlier) > 0 {
		s.Recorder.Eventf(c.Claim, corev1.EventTypeWarning, "CloneOfOtherMoment", "Claim %s of the same pod is an earlier "+
			"copy of that VM. For one moment, delete these claims, and create them anew", strings.Join(g.earlier, ", claim "))
	}
}
