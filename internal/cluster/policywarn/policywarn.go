// Package policywarn records a warning event for each NetworkPolicy that selects a pod, if the pod's node does not
// enforce policies.
package policywarn

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fairqueue"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
)

const (
	reasonPolicy = "NetworkPolicyNotEnforced"
	// requestTimeout limits the creation of one event, so that an API server that hangs does not block the worker.
	requestTimeout = time.Minute
)

// Options configures a [Controller]. All fields are required.
type Options struct {
	Kube kubernetes.Interface
	// Factory provides the informer of NetworkPolicies. The caller starts it after [New].
	Factory informers.SharedInformerFactory
	// Pods are the caches of the virtual nodes' pods. Each has the index [cache.NamespaceIndex].
	Pods []cache.Indexer
	// Pod returns the cached pod with the given UID, or nil.
	Pod func(types.UID) *corev1.Pod
	// Enforced reports whether a pod's node enforces NetworkPolicies.
	Enforced func(*corev1.Pod) bool
	Clock    clock.PassiveClock
	Log      hclog.Logger
}

// Controller records the events. It has its own queue and worker, so that it does not delay the start of pods.
type Controller struct {
	Options
	lister networkinglisters.NetworkPolicyLister
	queue  workqueue.TypedRateLimitingInterface[types.UID]
	// recorded maps a pod's UID to the UIDs of the NetworkPolicies that the pod was already warned about. It needs no
	// lock, because only the worker goroutine uses it.
	recorded      map[types.UID]map[types.UID]struct{}
	warnForbidden sync.Once
}

// New returns a Controller. Its work starts with [Controller.Run].
func New(o Options) *Controller {
	p := &Controller{Options: o, recorded: map[types.UID]map[types.UID]struct{}{}}
	p.queue = fairqueue.New(fairqueue.Options[types.UID]{
		Namespace: func(uid types.UID) string { return cmp.Or(p.Pod(uid), &corev1.Pod{}).Namespace },
		MinDelay:  5 * time.Millisecond, MaxDelay: 15 * time.Minute,
	})
	all := o.Factory.Networking().V1().NetworkPolicies()
	p.lister = all.Lister()
	_ = all.Informer().SetWatchErrorHandlerWithContext(p.watchFailed) // fails only if the informer has started
	_, _ = all.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(x any) { p.changed(x.(*networkingv1.NetworkPolicy)) },
		UpdateFunc: func(_, x any) { p.changed(x.(*networkingv1.NetworkPolicy)) },
	})
	return p
}

// Enqueue schedules a check of a pod that is new, has new labels, or was deleted.
func (p *Controller) Enqueue(uid types.UID) { p.queue.Add(uid) }

// watchFailed handles errors of the NetworkPolicy watch. It logs a missing permission only once. Without the
// permission, pods still run, but get no NetworkPolicyNotEnforced event.
func (p *Controller) watchFailed(ctx context.Context, r *cache.Reflector, err error) {
	if !apierrors.IsForbidden(err) {
		cache.DefaultWatchErrorHandler(ctx, r, err)
		return
	}
	p.warnForbidden.Do(func() {
		p.Log.Warn("watching NetworkPolicies is forbidden (list and watch networkpolicies): "+
			"pods get no event that a policy is not enforced", "error", err)
	})
}

// changed enqueues all pods in the namespace of a policy.
func (p *Controller) changed(np *networkingv1.NetworkPolicy) {
	for _, indexer := range p.Pods {
		pods, err := indexer.ByIndex(cache.NamespaceIndex, np.Namespace)
		if err != nil {
			p.Log.Error("finding pods by namespace failed", "error", err)
		}
		for _, x := range pods {
			p.Enqueue(x.(*corev1.Pod).UID)
		}
	}
}

// Run processes the queue until ctx ends.
func (p *Controller) Run(ctx context.Context) {
	stop := context.AfterFunc(ctx, p.queue.ShutDown)
	defer stop()
	for {
		uid, quit := p.queue.Get()
		if quit {
			return
		}
		err := panics.Catch(func() error { return p.reconcile(ctx, uid) })
		p.queue.Done(uid)
		if err != nil && ctx.Err() == nil {
			p.Log.Debug("recording the event of a NetworkPolicy failed, retrying", "pod", uid, "error", err)
			p.queue.AddRateLimited(uid)
			continue
		}
		p.queue.Forget(uid)
	}
}

// reconcile warns that the pod's node does not enforce NetworkPolicies. It records one event for each policy that
// selects the pod. It skips pods that use the host network, have finished, or are being deleted.
func (p *Controller) reconcile(ctx context.Context, uid types.UID) error {
	pod := p.Pod(uid)
	if pod == nil {
		delete(p.recorded, uid)
		return nil
	}
	finished := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
	if pod.Spec.HostNetwork || finished || pod.DeletionTimestamp != nil || p.Enforced(pod) {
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
		if !podfit.NetworkPolicy(np, pod) {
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
func (p *Controller) createEvent(ctx context.Context, pod *corev1.Pod, np *networkingv1.NetworkPolicy) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	now := metav1.NewTime(p.Clock.Now())
	sum := sha256.Sum256([]byte(pod.UID + "/" + np.UID))
	// Shorten the pod's name, because the name of an event has at most 253 bytes (apimachinery/pkg/util/validation,
	// DNS1123SubdomainMaxLength).
	name := fmt.Sprintf("%.220s.%x", pod.Name, sum[:8])
	_, err := p.Kube.CoreV1().Events(pod.Namespace).Create(ctx, &corev1.Event{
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
