package traps

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/panics"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
)

const (
	// lookEvery is how often the caches are searched for suspects. That takes no request.
	lookEvery = 5 * time.Second
	// recheckAfter is when the API server is asked again about suspects that have not changed.
	recheckAfter = time.Minute
	// repeatAfter is less than the hour for which the API server keeps an event.
	repeatAfter = 30 * time.Minute
)

// Warner records a warning event for each trap.
type Warner struct {
	Finder Finder
	// Pods are the caches of the virtual nodes' pods.
	Pods     []cache.SharedIndexInformer
	Caches   *caches.Caches
	Recorder record.EventRecorder
	Log      hclog.Logger

	pods     suspects[*corev1.Pod]
	peers    suspects[*corev1.Pod]
	services suspects[*corev1.Service]
	recorded map[Trap]time.Time
}

// suspects remembers the objects of the last check. A cache replaces an object when it changes.
type suspects[T comparable] struct {
	known   map[T]bool
	checked time.Time
}

// due returns the objects that need a check now.
func (s *suspects[T]) due(now time.Time, current []T) (due []T) {
	if now.Sub(s.checked) >= recheckAfter {
		s.known, s.checked = nil, now
	}
	known := map[T]bool{}
	for _, x := range current {
		if known[x] = true; !s.known[x] {
			due = append(due, x)
		}
	}
	s.known = known
	return due
}

// Run records events until ctx ends.
func (w *Warner) Run(ctx context.Context) {
	w.Caches.Pods()
	w.Caches.Core().V1().Services().Informer()
	w.Caches.Core().V1().PersistentVolumeClaims().Informer()
	w.Caches.Core().V1().Namespaces().Informer()
	w.Caches.Start(ctx.Done())
	w.recorded = map[Trap]time.Time{}
	var logged time.Time
	_ = wait.PollUntilContextCancel(ctx, lookEvery, false, func(ctx context.Context) (bool, error) {
		err := panics.Catch(func() error { return w.look(ctx) })
		if err != nil && ctx.Err() == nil && time.Since(logged) > repeatAfter {
			w.Log.Warn("checking claims and Services failed, so some warning events may be missing", "error", err)
			logged = time.Now()
		}
		return false, nil
	})
}

func (w *Warner) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recheckAfter)
	defer cancel()
	now := time.Now()
	var waiting, placed []*corev1.Pod
	var ofPods []Trap
	onNomad := map[string][]*corev1.Pod{} // by namespace
	pods, vms := w.Caches.UnboundPods(), w.Finder.vmClasses()
	for _, c := range w.Pods {
		for _, x := range c.GetStore().List() {
			pods = append(pods, x.(*corev1.Pod))
		}
	}
	for _, pod := range pods {
		// The claim of a new pod may be about to get its class or its volume.
		if w.Finder.waitsForNomad(pod) && now.Sub(pod.CreationTimestamp.Time) > lookEvery {
			waiting = append(waiting, pod)
		}
		if pod.Spec.NodeName != "" && active(pod) {
			onNomad[pod.Namespace] = append(onNomad[pod.Namespace], pod)
			ofPods, placed = append(ofPods, podTraps(pod)...), append(placed, pod)
		}
		if active(pod) || now.Sub(pod.CreationTimestamp.Time) < recheckAfter { // a pod can end between two looks
			ofPods = append(ofPods, slipsOf("Pod", vms, pod)...)
		}
	}
	services, _ := w.Caches.Core().V1().Services().Lister().List(labels.Everything()) // a cache does not fail
	claims, _ := w.Caches.Core().V1().PersistentVolumeClaims().Lister().List(labels.Everything())
	namespaces, _ := w.Caches.Core().V1().Namespaces().Lister().List(labels.Everything())
	ofKeys := slices.Concat(slipsOf("Service", nil, services...), slipsOf("PersistentVolumeClaim", nil, claims...),
		slipsOf("Namespace", nil, namespaces...))
	services = slices.DeleteFunc(services, func(s *corev1.Service) bool {
		selector := labels.SelectorFromValidatedSet(s.Spec.Selector)
		selected := func(p *corev1.Pod) bool { return selector.Matches(labels.Set(p.Labels)) }
		// Each pod on Nomad can be a caller.
		suspect := hasPods(s) && (slices.ContainsFunc(onNomad[s.Namespace], selected) || internalLocal(s) && len(onNomad) > 0)
		return !suspect && nodeAddressUser(s) == ""
	})
	ofClaims, claimsErr := w.Finder.Claims(ctx, w.pods.due(now, waiting))
	ofServices, servicesErr := w.Finder.Services(ctx, w.services.due(now, services))
	ofPeers, peersErr := w.Finder.Peers(ctx, w.peers.due(now, placed))
	maps.DeleteFunc(w.recorded, func(_ Trap, at time.Time) bool { return now.Sub(at) > repeatAfter })
	for _, t := range slices.Concat(ofClaims, ofServices, ofPods, ofPeers, ofKeys) {
		if w.recorded[t].IsZero() {
			w.recorded[t] = now
			w.Recorder.Eventf(&t.Object, corev1.EventTypeWarning, string(t.Reason), "%s; %s: %s", t.Found, t.Breaks, t.Remedy)
		}
	}
	return errors.Join(claimsErr, servicesErr, peersErr)
}
