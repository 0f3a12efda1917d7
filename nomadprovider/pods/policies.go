package pods

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
)

const reasonPolicy = "NetworkPolicyNotEnforced"

// policies records a warning event for each NetworkPolicy that selects a pod, if the pod's node does not enforce
// policies. It has its own queue and worker, so that it does not delay the start of pods.
type policies struct {
	c      *Controller
	lister networkinglisters.NetworkPolicyLister
	queue  workqueue.TypedRateLimitingInterface[types.UID]
	// recorded maps a pod's UID to the UIDs of the NetworkPolicies that the pod was already warned about. It needs no
	// lock, because only the worker goroutine uses it.
	recorded      map[types.UID]map[types.UID]struct{}
	warnForbidden sync.Once
}

func newPolicies(c *Controller) *policies {
	p := &policies{
		c: c, recorded: map[types.UID]map[types.UID]struct{}{},
		queue: workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[types.UID]()),
	}
	all := c.factory.Networking().V1().NetworkPolicies()
	p.lister = all.Lister()
	_ = all.Informer().SetWatchErrorHandlerWithContext(p.watchFailed) // fails only if the informer has started
	_, _ = all.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(x any) { p.changed(x.(*networkingv1.NetworkPolicy)) },
		UpdateFunc: func(_, x any) { p.changed(x.(*networkingv1.NetworkPolicy)) },
	})
	return p
}

func (p *policies) enqueue(uid types.UID) { p.queue.Add(uid) }

// watchFailed handles errors of the NetworkPolicy watch. It logs a missing permission only once. Without the
// permission, pods still run, but get no NetworkPolicyNotEnforced event.
func (p *policies) watchFailed(ctx context.Context, r *cache.Reflector, err error) {
	if !apierrors.IsForbidden(err) {
		cache.DefaultWatchErrorHandler(ctx, r, err)
		return
	}
	p.warnForbidden.Do(func() {
		p.c.Log.Warn("watching NetworkPolicies is forbidden (list and watch networkpolicies): "+
			"pods get no event that a policy is not enforced", "error", err)
	})
}

// changed enqueues all pods in the namespace of a policy.
func (p *policies) changed(np *networkingv1.NetworkPolicy) {
	for _, inf := range p.c.informers {
		pods, err := inf.GetIndexer().ByIndex(cache.NamespaceIndex, np.Namespace)
		if err != nil {
			p.c.Log.Error("finding pods by namespace failed", "error", err)
		}
		for _, x := range pods {
			p.enqueue(x.(*corev1.Pod).UID)
		}
	}
}

// run processes the queue until ctx ends.
func (p *policies) run(ctx context.Context) {
	stop := context.AfterFunc(ctx, p.queue.ShutDown)
	defer stop()
	for {
		uid, quit := p.queue.Get()
		if quit {
			return
		}
		err := p.reconcile(ctx, uid)
		p.queue.Done(uid)
		if err != nil && ctx.Err() == nil {
			p.c.Log.Debug("recording the event of a NetworkPolicy failed, retrying", "pod", uid, "error", err)
			p.queue.AddRateLimited(uid)
			continue
		}
		p.queue.Forget(uid)
	}
}

// reconcile warns that the pod's node does not enforce NetworkPolicies. It records one event for each policy that
// selects the pod. It skips pods that use the host network, have finished, or are being deleted.
func (p *policies) reconcile(ctx context.Context, uid types.UID) error {
	pod := p.c.pod(uid)
	if pod == nil {
		delete(p.recorded, uid)
		return nil
	}
	if pod.Spec.HostNetwork || finished(pod) || pod.DeletionTimestamp != nil || p.c.profile(pod).NetworkPolicies {
		return nil
	}
	list, err := p.lister.NetworkPolicies(pod.Namespace).List(labels.Everything())
	if err != nil {
		return fmt.Errorf("list NetworkPolicies: %w", err)
	}
	var errs []error
	for _, np := range list {
		if _, ok := p.recorded[uid][np.UID]; ok {
			continue
		}
		selector, err := metav1.LabelSelectorAsSelector(&np.Spec.PodSelector)
		if err != nil || !selector.Matches(labels.Set(pod.Labels)) { // the API server rejects invalid selectors
			continue
		}
		if err := p.createEvent(ctx, pod, np); err != nil {
			errs = append(errs, err)
			continue
		}
		if p.recorded[uid] == nil {
			p.recorded[uid] = map[types.UID]struct{}{}
		}
		p.recorded[uid][np.UID] = struct{}{}
	}
	return errors.Join(errs...)
}

// createEvent warns that a NetworkPolicy is not enforced for a pod.
//
// The event has a fixed name for each pod and policy, so a restart of nomad-kubelet creates no duplicate. An
// EventRecorder cannot set the name, so createEvent calls the API directly.
func (p *policies) createEvent(ctx context.Context, pod *corev1.Pod, np *networkingv1.NetworkPolicy) error {
	ctx, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()
	now := metav1.NewTime(p.c.Clock.Now())
	sum := sha256.Sum256([]byte(pod.UID + "/" + np.UID))
	// Shorten the pod's name, because the name of an event has at most 253 bytes (apimachinery/pkg/util/validation,
	// DNS1123SubdomainMaxLength).
	name := fmt.Sprintf("%.220s.%x", pod.Name, sum[:8])
	_, err := p.c.Kube.CoreV1().Events(pod.Namespace).Create(ctx, &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: pod.Namespace},
		InvolvedObject: corev1.ObjectReference{
			Kind: "Pod", APIVersion: "v1", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID,
			ResourceVersion: pod.ResourceVersion,
		},
		Type: corev1.EventTypeWarning, Reason: reasonPolicy, Count: 1, FirstTimestamp: now, LastTimestamp: now,
		Source:  corev1.EventSource{Component: "kubelet", Host: pod.Spec.NodeName},
		Message: fmt.Sprintf("NetworkPolicy %s selects the pod, but policies are not enforced on this node", np.Name),
	}, metav1.CreateOptions{})
	switch {
	case apierrors.IsAlreadyExists(err), apierrors.IsNotFound(err),
		apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		return nil
	case err != nil:
		return fmt.Errorf("record the event of NetworkPolicy %s: %w", np.Name, err)
	}
	return nil
}
