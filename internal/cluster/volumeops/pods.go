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

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
)

func (s *Service) users(volumes ...*volume) (all []reservation.User) {
	for _, v := range volumes {
		users, _ := s.Ledger.Users(v.key()) // it is complete since the start
		all = append(all, users...)
	}
	return all
}

func ending(pod *corev1.Pod) bool {
	return pod.DeletionTimestamp != nil || pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}

// livePod returns nil if the pod is gone, or about to give up its claims.
func (s *Service) livePod(ctx context.Context, user reservation.User) (*corev1.Pod, error) {
	pod, err := s.Kube.CoreV1().Pods(user.Pod.Namespace).Get(ctx, user.Pod.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) || err == nil && (pod.UID != user.UID || ending(pod)) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return pod, nil
}

// awaitIdle returns an error if a pod is in the way of an activity. It gives the pods that are ending some time.
func (s *Service) awaitIdle(ctx context.Context, v *volume, a activity, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for _, user := range s.users(v) {
		if user.ReadOnly && a.reads() {
			continue
		}
		pod, err := s.livePod(ctx, user)
		if err != nil {
			return err
		}
		gone := func() bool { _, holds := s.Ledger.Get(user.UID); return !holds }
		if pod != nil || !until(ctx, gone) {
			return fmt.Errorf("claim %s is in use by pod %s: stop the pod", v.key(), user.Pod.Name)
		}
	}
	return nil
}

// checkReplaceable is the rule of kubectl drain.
func (c *session) checkReplaceable(pod *corev1.Pod) error {
	if metav1.GetControllerOf(pod) != nil || c.Force {
		return nil
	}
	return fmt.Errorf("pod %s has no controller that would create it again: delete it, or add --force", keyOf(pod))
}

// evictUsers returns when no pod uses the volumes.
func (c *session) evictUsers(ctx context.Context, volumes []*volume) error {
	said := map[string]bool{}
	free := func() bool { return len(c.users(volumes...)) == 0 }
	for begin := time.Now(); !free(); {
		var obstacle string
		for _, user := range c.users(volumes...) {
			var err error
			if obstacle, err = c.evict(ctx, user); err != nil {
				return err
			} else if !said[obstacle] {
				said[obstacle] = true
				c.note("Waiting: %s.", obstacle)
			}
		}
		pause, cancel := context.WithTimeout(ctx, time.Second)
		done := until(pause, free)
		if cancel(); !done && time.Since(begin) > c.Timeout {
			return fmt.Errorf("after %s, %s: stop the pod, or raise --timeout", c.Timeout, obstacle)
		}
	}
	return nil
}

// evict tries to evict a pod, and returns what to wait for.
func (c *session) evict(ctx context.Context, user reservation.User) (obstacle string, err error) {
	pod, err := c.livePod(ctx, user)
	if pod != nil {
		if err = c.checkReplaceable(pod); err == nil {
			err = c.Evict(ctx, pod)
		}
	}
	switch {
	case apierrors.IsTooManyRequests(err):
		return fmt.Sprintf("a PodDisruptionBudget does not allow the eviction of pod %s", user.Pod), nil
	case err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err):
		return "", err
	}
	return fmt.Sprintf("pod %s has not ended", user.Pod), nil
}

// evictStranded evicts the pods that have arrived during a move, and that are tied to the old client by their Node or
// by an ephemeral claim. They have never run.
func (s *Service) evictStranded(m *move) error {
	pods, err := s.Kube.CoreV1().Pods(m.Namespace).List(s.term, metav1.ListOptions{})
	if err != nil {
		return err
	}
	target, _ := s.Clients.Client(m.To)
	var errs []error
	for _, pod := range pods.Items {
		node, ours := s.node(pod.Spec.NodeName)
		uses := slices.ContainsFunc(m.Parts, func(p part) bool { return slices.Contains(claimsOf(&pod.Spec), p.Claim) })
		_, admitted := s.Ledger.Get(pod.UID)
		if !ours || !uses || admitted || ending(&pod) || pod.Status.Phase != corev1.PodPending ||
			metav1.GetControllerOf(&pod) == nil {
			continue
		}
		ephemeral := slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Ephemeral != nil })
		if !node.Has(target) || ephemeral {
			errs = append(errs, s.Evict(s.term, &pod))
		}
	}
	return errors.Join(slices.DeleteFunc(errs, apierrors.IsNotFound)...)
}
