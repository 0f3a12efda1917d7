package burst

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-logr/logr"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	schedulinghelper "k8s.io/component-helpers/scheduling/corev1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/metrics"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// retryInterval is the delay before the controller tries again to burst or evict a pod. The controller must poll,
// because no event reports when a retry would succeed. For example, capacity becomes free when another user's Nomad job
// ends, but our Nomad token cannot see that job.
const retryInterval = 10 * time.Second

// refusal is the reason why a pod must not burst to a virtual node.
type refusal struct {
	// result is the value of the metric label "result". message is the text of the event.
	result, message string
	// retry is true if the controller must repeat the check after retryInterval. This is needed for causes that it
	// cannot watch, such as a lack of capacity in Nomad.
	retry bool
}

func refuse(result, format string, args ...any) *refusal {
	return &refusal{result: result, message: fmt.Sprintf(format, args...)}
}

func refuseForNow(result, format string, args ...any) *refusal {
	return &refusal{result: result, message: fmt.Sprintf(format, args...), retry: true}
}

type refusalKey struct{ pod, node string }

// unschedulable reports whether kube-scheduler has found no node for a pod, not even by preemption.
func unschedulable(pod *corev1.Pod) bool {
	return pod.Spec.NodeName == "" && active(pod) && pod.Status.NominatedNodeName == "" &&
		condition(pod, corev1.PodScheduled).Reason == corev1.PodReasonUnschedulable
}

func (c *controller) reconcilePod(ctx context.Context, key string) error {
	x, _, _ := c.pods.GetByKey(key) // a cache does not fail
	pod, exists := x.(*corev1.Pod)
	if exists && unschedulable(pod) && !isPlaceholder(pod) {
		return c.decide(ctx, key, pod)
	}
	for _, n := range c.Nodes {
		c.refusals.Delete(refusalKey{key, n.Name})
	}
	if !exists {
		return nil
	}
	return errors.Join(c.evictUnplaced(ctx, key, pod), c.evictUnready(ctx, key, pod))
}

// decide lets an unschedulable pod burst by adding a toleration for a virtual node. It chooses the first virtual node
// that can run the pod. If the pod stays unschedulable, a later call can add a toleration for another node.
func (c *controller) decide(ctx context.Context, key string, pod *corev1.Pod) error {
	if _, ok := c.justAllowed.Get(pod.UID); ok { // let kube-scheduler try the last allowed node first
		c.podQueue.AddAfter(key, retryInterval)
		return nil
	}
	waited := age(condition(pod, corev1.PodScheduled))
	expected := false // only the first virtual node that would take the pod pulls for it
	for i := range c.Nodes {
		n := &c.Nodes[i]
		taint, _ := n.BurstTaint()
		if tolerates(pod, taint) {
			continue
		}
		candidate := pod.DeepCopy()
		candidate.Spec.Tolerations = append(candidate.Spec.Tolerations, corev1.Toleration{
			Key: taint.Key, Operator: corev1.TolerationOpEqual, Value: taint.Value, Effect: taint.Effect,
		})
		if left := n.Burst.After.Duration - waited; left > 0 {
			c.podQueue.AddAfter(key, left)
			expected = expected || c.prePull(ctx, key, candidate, n)
			continue
		}
		r := c.checkKubernetes(ctx, candidate, n)
		if r == nil {
			_, r = c.checkNomad(ctx, candidate, n)
		}
		if r == nil {
			r = c.reservePlace(candidate, n)
		}
		if r == nil {
			return c.allow(ctx, candidate, n, waited)
		}
		if r.retry {
			c.podQueue.AddAfter(key, retryInterval)
		}
		report := string(pod.UID) + r.result
		if last, _ := c.refusals.Swap(refusalKey{key, n.Name}, report); last != report {
			metrics.BurstDecisions.WithLabelValues(n.Name, r.result).Inc()
			c.Recorder.Eventf(pod, corev1.EventTypeNormal, "BurstRefused", "Cannot burst to node %s: %.900s", n.Name, r.message)
		}
	}
	return nil
}

// allow lets a pod burst. It writes the pod's tolerations and the burst label to the API server. Pass a local copy of
// the pod that already has the virtual node's toleration.
func (c *controller) allow(ctx context.Context, pod *corev1.Pod, n *Node, waited time.Duration) error {
	// The patch replaces all tolerations. Include the resource version to avoid overwriting a concurrent change.
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"resourceVersion": pod.ResourceVersion, "labels": map[string]string{label: allowed}},
		"spec":     map[string]any{"tolerations": pod.Spec.Tolerations},
	})
	if err != nil {
		return err
	}
	_, err = c.Kube.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		c.justAllowed.Delete(pod.UID)
		if !apierrors.IsConflict(err) {
			c.Recorder.Eventf(pod, corev1.EventTypeWarning, "FailedBurst", "Cannot add the toleration: %v", err)
		}
		return fmt.Errorf("add the toleration: %w", err)
	}
	c.justAllowed.Set(pod.UID, n.Name, retryInterval)
	metrics.BurstDecisions.WithLabelValues(n.Name, allowed).Inc()
	c.Recorder.Eventf(pod, corev1.EventTypeNormal, "BurstAllowed", "Can run on node %s: the pod was unschedulable for %s",
		n.Name, waited.Truncate(time.Second))
	if caps := n.rules().Memory(pod); len(caps) > 0 && !n.Profile().MemoryOversubscription {
		c.warnOnce(pod, "BurstMemoryCap", "%s", caps[0])
	}
	return nil
}

func tolerates(pod *corev1.Pod, taint corev1.Taint) bool {
	return schedulinghelper.TolerationsTolerateTaint(logr.Discard(), pod.Spec.Tolerations, &taint, true)
}

// matches reports whether a selector selects the labels.
func matches(s *metav1.LabelSelector, set labels.Set) bool {
	selector, err := metav1.LabelSelectorAsSelector(s)
	return err == nil && selector.Matches(set)
}

// checkKubernetes runs all checks that do not need Nomad.
func (c *controller) checkKubernetes(ctx context.Context, pod *corev1.Pod, n *Node) *refusal {
	r := cmp.Or(c.checkSelected(pod, n), c.checkNode(pod, n), c.checkServices(pod, n), c.checkPolicies(pod, n),
		c.checkPause(pod, n))
	if r != nil {
		return r
	}
	return c.checkCNIPolicies(ctx, pod, n)
}

// checkSelected checks that the node's burst selectors match the pod, and that the pod is not excluded from bursting.
func (c *controller) checkSelected(pod *corev1.Pod, n *Node) *refusal {
	owner := metav1.GetControllerOf(pod)
	ns, err := c.namespaces.Get(pod.Namespace)
	switch value, labeled := pod.Labels[label]; {
	case labeled && value != allowed: // any other value opts out, even a misspelled "never"
		return refuse("excluded", "the pod has the label %s=%s: remove it to let the pod burst", label, value)
	case owner != nil && owner.Kind == "DaemonSet":
		return refuse("excluded", "pods of a DaemonSet never burst")
	case strings.HasPrefix(pod.Namespace, "kube-") || pod.Namespace == c.Lease.Namespace:
		return refuse("excluded", "pods in namespace %s never burst", pod.Namespace)
	case err != nil || !matches(n.Burst.NamespaceSelector, ns.Labels):
		return refuse("namespace_selector", "the namespace does not match burst.namespaceSelector (%s): label it",
			metav1.FormatLabelSelector(n.Burst.NamespaceSelector))
	case !matches(&n.Burst.PodSelector, pod.Labels):
		return refuse("pod_selector", "the pod does not match burst.podSelector (%s): label it",
			metav1.FormatLabelSelector(&n.Burst.PodSelector))
	}
	return nil
}

// checkNode checks that the pod matches the labels of one of the virtual node's Nodes, and tolerates its taints.
func (c *controller) checkNode(pod *corev1.Pod, n *Node) *refusal {
	r := refuse("node_unavailable", "the node is not registered: run nomad-kubelet doctor")
	for _, name := range n.NodeNames() {
		if node, err := c.nodes.Get(name); err == nil {
			if r = checkFit(pod, n, node); r == nil {
				return c.checkRuntime(pod, n)
			}
		}
	}
	return r
}

// checkRuntime refuses a sandbox or VM that could get a Node without its runtime. The toleration opens all Nodes, and
// an existing pod can get no node selector.
func (c *controller) checkRuntime(pod *corev1.Pod, n *Node) *refusal {
	rules := n.rules()
	rules.Registered = func() (nodes []corev1.Node) {
		for _, name := range n.NodeNames() {
			// A lost or drained client must not stop the bursts to the others.
			if node, err := c.nodes.Get(name); err == nil && checkFit(pod, n, node) == nil {
				nodes = append(nodes, *node)
			}
		}
		return nodes
	}
	if f := rules.Strays(pod); f != nil {
		return refuseForNow(string(f.Rule), "%s", f)
	}
	return nil
}

// rules returns the rules that bursting shares with the label.
func (n *Node) rules() podfit.Node { return podfit.Node{VirtualNode: &n.VirtualNode} }

func checkFit(pod *corev1.Pod, n *Node, node *corev1.Node) *refusal {
	if f := n.rules().SelectedOn(pod, node); f != nil {
		return refuse(string(f.Rule), "%s", f)
	}
	for _, taint := range node.Spec.Taints {
		if taint.Effect != corev1.TaintEffectPreferNoSchedule && !tolerates(pod, taint) {
			return refuse("node_unavailable", "the node has the taint %s: remove its cause, or tolerate it",
				taint.ToString())
		}
	}
	return nil
}

// checkPolicies refuses a pod if a NetworkPolicy selects it and the virtual node does not enforce policies.
func (c *controller) checkPolicies(pod *corev1.Pod, n *Node) *refusal {
	policies, _ := c.policies.NetworkPolicies(pod.Namespace).List(labels.Everything()) // a cache does not fail
	for _, p := range policies {
		if !n.NetworkPolicies && !n.Burst.IgnoreNetworkPolicies && podfit.NetworkPolicy(p, pod) {
			return refuse("network_policy", "NetworkPolicy %s selects the pod, and the node does not enforce it: "+
				"%s, or set burst.ignoreNetworkPolicies", p.Name, n.rules().FixNetwork())
		}
	}
	return nil
}

// evictUnplaced evicts a pod that Nomad has not placed within the placement timeout. This happens if other jobs take
// the capacity after the controller has checked it. After the eviction, the replacement pod can run on any node that
// has capacity.
func (c *controller) evictUnplaced(ctx context.Context, key string, pod *corev1.Pod) error {
	settings, placed := c.settingsOf(pod), condition(pod, translate.ConditionPlaced)
	if settings == nil || placed.Status != corev1.ConditionFalse {
		return nil
	}
	if evictable, err := c.evictable(ctx, pod); !evictable {
		return err
	}
	timeout := settings.PlacementTimeout.Duration
	if left := timeout - age(placed); left > 0 {
		c.podQueue.AddAfter(key, left)
		return nil
	}
	return c.evict(ctx, pod, "BurstTimeout", fmt.Sprintf("Evicted: Nomad has not placed the pod for %s", timeout))
}
