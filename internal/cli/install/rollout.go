package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/progress"
)

// kubectl rollout status never ends while a node is down. These functions have its rules for the other nodes
// (k8s.io/kubectl/pkg/polymorphichelpers/rollout_status.go). Their errors say what is missing.

var errUnseen = errors.New("kube-controller-manager has not seen the change yet")

// poll repeats try until it succeeds or the time is over. Its error is the reason for the wait.
func poll(ctx context.Context, timeout time.Duration, try func() error) error {
	for begin := time.Now(); ; {
		err := try()
		if err == nil || time.Since(begin) >= timeout {
			return err
		}
		progress.Waiting(ctx, err.Error())
		if !timeutil.Sleep(ctx, min(200*time.Millisecond+time.Since(begin)/4, 2*time.Second)) {
			return err
		}
	}
}

// awaitRollout waits for a workload of the chart, such as deployment/nomad-kubelet.
func (c *Clusters) awaitRollout(ctx context.Context, workload string, timeout time.Duration) error {
	kind, name, _ := strings.Cut(workload, "/")
	return poll(ctx, timeout, func() error {
		if kind == "daemonset" {
			return c.rollDaemonSet(ctx, name)
		}
		return c.deploymentRolledOut(ctx, name)
	})
}

func (c *Clusters) deploymentRolledOut(ctx context.Context, name string) error {
	d, err := c.kube.AppsV1().Deployments(c.kubectl.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	down, err := readDownNodes(ctx, c.kube)
	if err != nil {
		return err
	}
	stranded, others, err := down.unready(ctx, c.kube, d)
	switch s, want := d.Status, *d.Spec.Replicas; {
	case err != nil:
		return err
	case s.ObservedGeneration < d.Generation:
		return errUnseen
	case len(others) > 0:
		return errors.New(some(others))
	case s.UpdatedReplicas < max(want, s.Replicas) || s.AvailableReplicas < max(want-stranded, min(want, 1)):
		return fmt.Errorf("%d of %d replicas are new, and %d are ready", s.UpdatedReplicas, max(want, s.Replicas), s.AvailableReplicas)
	}
	return nil
}

// rollDaemonSet succeeds if each Ready node has a new agent of the pod network. A node that is down uses up the
// DaemonSet's maxUnavailable, so Kubernetes updates no other. Then each call takes that step, for one node at a time.
func (c *Clusters) rollDaemonSet(ctx context.Context, name string) error {
	set, err := c.kube.AppsV1().DaemonSets(c.kubectl.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	revisions, revisionsErr := c.kube.AppsV1().ControllerRevisions(set.Namespace).List(ctx, selecting(set.Spec.Selector))
	pods, podsErr := c.kube.CoreV1().Pods(set.Namespace).List(ctx, selecting(set.Spec.Selector))
	nodes, nodesErr := (&network{Clusters: c}).regularNodes(ctx)
	if err := cmp.Or(revisionsErr, podsErr, nodesErr); err != nil {
		return err
	}
	if set.Status.ObservedGeneration < set.Generation || len(revisions.Items) == 0 {
		return errUnseen
	}
	newest := slices.MaxFunc(revisions.Items, func(a, b appsv1.ControllerRevision) int { return cmp.Compare(a.Revision, b.Revision) })
	byNode := map[string]*corev1.Pod{}
	for _, p := range pods.Items {
		byNode[p.Spec.NodeName] = &p
	}
	var unready, old []string
	stalled := false
	for _, n := range nodes {
		switch p := byNode[n.Name]; {
		case nodeReady(&n) != nil:
			stalled = true
		case p == nil:
			unready = append(unready, "node "+n.Name+" has no pod yet")
		case !podReady(p):
			unready = append(unready, describeUnready(p))
		case p.Labels[appsv1.DefaultDaemonSetUniqueLabelKey] != newest.Labels[appsv1.DefaultDaemonSetUniqueLabelKey]:
			old = append(old, p.Name)
		}
	}
	switch {
	case len(unready) > 0:
		return errors.New(some(unready))
	case len(old) == 0:
		return nil
	case stalled:
		err = c.kube.CoreV1().Pods(set.Namespace).Delete(ctx, old[0], metav1.DeleteOptions{})
	}
	return cmp.Or(err, fmt.Errorf("%d nodes have the old pod", len(old)))
}

func selecting(s *metav1.LabelSelector) metav1.ListOptions {
	return metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(s)}
}

// podCondition returns the zero value if the pod lacks the condition.
func podCondition(p *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	for _, c := range p.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

func podReady(p *corev1.Pod) bool {
	return p.DeletionTimestamp == nil && podCondition(p, corev1.PodReady).Status == corev1.ConditionTrue
}

func describeUnready(p *corev1.Pod) string {
	if p.Spec.NodeName == "" {
		return strings.TrimSuffix("pod "+p.Name+" has no node: "+podCondition(p, corev1.PodScheduled).Message, ": ")
	}
	name := "pod " + p.Name + " on node " + p.Spec.NodeName
	if p.DeletionTimestamp != nil {
		return name + " is Terminating"
	}
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if s.State.Waiting != nil {
			return name + " is in " + s.State.Waiting.Reason
		}
	}
	return name + " is not ready"
}
